//! Rewriting a cluster file changes only the text that must change.

use leasehold_node_config::cluster_file::{rewrite, split};
use leasehold_node_config::document::{parse_toml, to_toml};

const FILE: &str = r#"# The shop
[cluster]
timing = "3s" # virtual machines
directors = { ds1 = "10.0.0.1", ds2 = "10.0.0.2" }

# The front
[instance.web]
interface   = 'eth0'
virtual_router_id = 51
preempt = true # the default
virtual_ipaddress = [
  "10.0.0.100/24", # www
  # Until May
  "10.0.0.101/24", # old
  "10.0.0.102/24", # mail
]
director.ds1.priority = 150 # the faster host

# HTTPS
[[virtual_server]]
address = "10.0.0.100:443"
real_server = [{ address = "10.1.0.2:443" }, { address = "10.1.0.1:443", weight = 2 }]

# HTTP
[[virtual_server]]
address = "10.0.0.100:80"

[[virtual_server.real_server]] # rack 1
address = "10.1.0.1:80"
# The end
"#;

fn export(file: &str) -> String {
    let (config, diagnostics) = parse_toml("", &split(file).1);
    to_toml(&config.unwrap_or_else(|| panic!("{diagnostics:?}")))
}

#[test]
fn the_result_is_the_edit_that_an_operator_would_make() {
    let instance = "host\n\n[instance.api]\nvirtual_router_id = 52\ninterface = \"eth0\"\n\
                    virtual_ipaddress = [\n    \"10.0.0.9/24\",\n]\n";
    for (from, to) in [
        ("", ""),
        ("= 150", "= 160"),
        ("102/24", "102/25"),
        ("preempt = true", "preempt = false"),
        ("host\n", "host\ndirector.ds2.priority = 90\n"),
        ("director.ds1.priority = 150 # the faster host\n", ""),
        ("host\n", instance),
        ("  # Until May\n  \"10.0.0.101/24\", # old\n", ""),
        ("# mail\n", "# mail\n  \"10.0.0.103/24\",\n"),
        ("weight = 2", "weight = 3"),
        (", weight = 2", ""),
        ("2:443\"", "2:443\", weight = 5"),
        ("2 }]", "2 }, { address = \"10.1.0.3:443\" }]"),
        ("1:80\"\n", "1:80\"\n\n[[virtual_server.real_server]]\naddress = \"10.1.0.2:80\"\n"),
    ] {
        assert!(FILE.contains(from), "{from}");
        for end in ["\n", "\r\n"] {
            let [old, new] = [FILE, &FILE.replace(from, to)].map(|text| text.replace('\n', end));
            assert_eq!(rewrite(&old, &export(&new), &[]).unwrap(), new, "{from} -> {to}");
        }
    }
}

#[test]
fn a_setting_of_the_cluster_keeps_its_comment() {
    let result = rewrite(FILE, &export(FILE), &[("timing", "wan".to_owned())]);
    assert_eq!(result.unwrap(), FILE.replace("3s", "wan"));
}

#[test]
fn an_invalid_file_is_repaired_and_keeps_its_comments_if_it_is_toml() {
    for (mistake, kept) in [("1500\nstate = 1", "# rack 1"), ("= 150", "# virtual machines")] {
        let result = rewrite(&FILE.replace("150", mistake), &export(FILE), &[]).unwrap();
        assert_eq!(export(&result), export(FILE));
        assert!(result.contains(kept), "{result}");
    }
}

#[test]
fn unrelated_configurations_are_merged() {
    let page = include_str!("../../../../docs/reference/configuration.md");
    let example = page.split("```").nth(1).unwrap().strip_prefix("toml").unwrap();
    let empty = "[cluster.directors]\nds1 = 'a'\n";
    let files =
        [FILE.to_owned(), format!("{empty}{example}# The end\n"), format!("{empty}# The end\n")];
    for old in &files {
        for new in &files {
            let result = rewrite(old, &export(new), &[]).unwrap();
            assert_eq!(export(&result), export(new));
            assert!(result.ends_with("# The end\n"), "{result}");
        }
    }
}

#[test]
fn real_servers_that_are_addresses_stay_short() {
    let long = r#"[{ address = "10.1.0.2:443" }, { address = "10.1.0.1:443", weight = 2 }]"#;
    let before = FILE.replace(long, r#"["10.1.0.2:443", "10.1.0.1:443"]"#);
    for reals in [
        r#"["10.1.0.2:443", "10.1.0.1:443", "10.1.0.3:443"]"#,
        r#"["10.1.0.1:443"]"#,
        r#"["10.1.0.2:443", { address = "10.1.0.1:443", weight = 2 }]"#,
    ] {
        let after = FILE.replace(long, reals);
        assert_eq!(rewrite(&before, &export(&after), &[]).unwrap(), after);
    }
}
