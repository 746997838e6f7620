//! The daemon loads no modules of the host, because they can crash a static binary.

use std::fs;

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Host, Program, Result, find_binary};
use leasehold_tests::{Folder, INSTANCE};

/// A library that leaves a file when it is loaded.
const MODULE: &str = "#include <fcntl.h>\n\
    __attribute__((constructor)) static void mark(void) { creat(MARK, 0600); }\n";

/// rustls refuses this server, so only OpenSSL can find it up.
const OLD_SERVER: &str = "openssl req -x509 -nodes -subj /CN=lab -out crt -keyout key && \
    exec openssl s_server -www -cert crt -key key -tls1_2 -cipher AES128-SHA";

const SERVICE: &str = r#"
[[virtual_server]]
address = "192.168.1.100:443"
lb_algo = "rr"
[[virtual_server.real_server]]
address = "192.168.1.50:4433"
check = [{ type = "http", tls = true, url = [{ path = "/" }], alpha = true, delay_loop_ms = 200 }]
"#;

#[test]
fn a_check_loads_no_provider_engine_or_module_that_openssl_is_configured_with() -> Result<()> {
    let (folder, binary) = (Folder::readable(), find_binary()?);
    let mut cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(binary.clone()) })?;
    let (at, mark, host) = (folder.display(), folder.join("loaded"), cluster.client.clone());
    let (module, define) = (format!("{at}/module.so"), format!("-DMARK={mark:?}"));
    host.feed("gcc", &["-shared", "-fPIC", &define, "-o", &module, "-xc", "-"], MODULE)?;
    let server = Program::new("https", "sh").args(["-c", OLD_SERVER]).directory(&*folder);
    let _server = server.start(&host)?;
    cluster.nodes()[0].host.sysctl("net.ipv4.ip_forward", "1")?;
    cluster.apply("toml", &(instance(INSTANCE, 51, &[[192, 168, 1, 100].into()]) + SERVICE))?;

    let by_variable =
        format!("env OPENSSL_CONF={at}/cnf OPENSSL_MODULES={at} OPENSSL_ENGINES={at}");
    let by_file = format!(
        "unshare --mount sh -ec 'mount --bind {at}/cnf /etc/ssl/openssl.cnf; exec \"$@\"' sh"
    );
    let provider = "providers = all\n[all]\ndefault = on\nmodule = own\n[on]\nactivate = 1\n\
                    [own]\nactivate = 1";
    for (wrapper, sections) in [
        (&by_file, format!("{provider}\nmodule = {module}")),
        (&by_variable, provider.to_owned()),
        (&by_variable, "engines = all\n[all]\nmodule = own\n[own]\ninit = 1".to_owned()),
        (&by_variable, format!("module = own\n[own]\npath = {module}")),
    ] {
        let text = format!("openssl_conf = init\n[init]\n{sections}\n");
        fs::write(folder.join("cnf"), text).expect("a file");
        host.run("sh", &["-c", &format!("{wrapper} openssl list -providers")])?;
        fs::remove_file(&mark).expect("the host's OpenSSL loads the module");

        cluster.stop(0)?;
        let script = format!("#!/bin/sh\nexec {wrapper} {} \"$@\"\n", binary.display());
        cluster.replace_binary(0, &folder.program("leasehold", &script));
        cluster.run(0)?;
        cluster.wait_for("the old server to be up", |this| {
            let status = this.status(0)?;
            (status["virtual_servers"][0]["real_servers"][0]["state"] == "up").then_some(())
        })?;
        assert!(!mark.exists(), "the daemon has loaded the module of:\n{sections}");
    }
    Ok(())
}

/// Prefixes of the functions with which glibc loads libraries: directly, to convert character sets,
/// or for an NSS database that `use_built_in_name_services` does not cover.
const LOADING_FUNCTIONS: &str = "dlopen dlmopen iconv setlocale newlocale initgroups getgrouplist \
    getnameinfo getserv getproto getnet getrpc getalias getspnam getspent getsg innetgr ether_";

#[test]
fn the_binary_imports_no_function_that_makes_glibc_load_a_library() -> Result<()> {
    // The test build makes the same calls as a static binary, which lists no imports.
    let binary = find_binary()?.display().to_string();
    let imports = Host::new("reader")?.run("nm", &["--dynamic", "--undefined-only", &binary])?;
    assert!(imports.is_empty() || imports.contains(" getaddrinfo"), "{imports}");
    for prefix in LOADING_FUNCTIONS.split(' ') {
        assert!(!imports.contains(&format!(" {prefix}")), "the binary imports {prefix}");
    }
    Ok(())
}
