//! Links test builds at a fixed address. The tests start the program tens of thousands of times, and
//! relocating it would take almost half of each start. Other builds are position-independent.
//!
//! Also passes on the level of optimisation, so that the demo can say why its outages are long.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let setting = |name| std::env::var(name).unwrap_or_default();
    println!("cargo::rustc-env=LEASEHOLD_OPT_LEVEL={}", setting("OPT_LEVEL"));
    if setting("PROFILE") == "debug" && !setting("CARGO_CFG_TARGET_FEATURE").contains("crt-static")
    {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
