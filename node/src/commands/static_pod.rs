//! `static-pod`: prints a manifest for the kubelet.

use leasehold_daemon::support::out;

const MANIFEST: &str = include_str!("../../packaging/static-pod.yaml");
const IMAGE: &str = concat!("localhost/leasehold:", env!("CARGO_PKG_VERSION"));

pub(crate) fn print(image: Option<String>) -> anyhow::Result<()> {
    // A JSON string is a YAML string too.
    out::data(
        &MANIFEST.replace("IMAGE", &serde_json::to_string(image.as_deref().unwrap_or(IMAGE))?),
    )
}
