//! Parses the one-line form of a VIP, which both documents and commands accept.

/// Splits `10.0.0.1/24@eth0`, or keepalived's `10.0.0.1/24 dev eth0 label eth0:1`, into the keys
/// and values of the address's table.
pub(crate) fn settings(line: &str) -> Result<Vec<(&str, &str)>, String> {
    let mut words = line.split_whitespace();
    let first = words.next().unwrap_or_default();
    let mut all: Vec<_> = ["address", "dev"].into_iter().zip(first.splitn(2, '@')).collect();
    while let Some(word) = words.next() {
        let key = match word {
            "dev" | "label" | "scope" | "broadcast" => word,
            "brd" => "broadcast",
            other => {
                return Err(format!(
                    "`{other}` is not a valid option of a virtual address; write \
                     ADDRESS[/PREFIX][@INTERFACE], optionally followed by dev, label, brd or \
                     scope"
                ));
            }
        };
        all.push((key, words.next().ok_or_else(|| format!("`{word}` needs a value"))?));
    }
    Ok(all)
}
