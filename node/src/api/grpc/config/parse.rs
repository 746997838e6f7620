//! Parses a configuration that a client sends as TOML.

use leasehold_node_config::document;
use leasehold_proto::control::ApplyRequest;
use tonic::Status;

use crate::api::grpc::errors::invalid;
use crate::api::grpc::forwarding::upload::json;

/// Parses the request's `toml` field, and stores the result as JSON in its `config` field.
///
/// # Errors
/// If the TOML is invalid, with one line for each fault; or if both `toml` and `config` are set.
pub(super) fn toml_to_json(request: ApplyRequest) -> Result<ApplyRequest, Status> {
    let ApplyRequest { config, toml, .. } = &request;
    match (config.is_empty(), toml.is_empty()) {
        (false, true) => return Ok(request),
        (false, false) => {
            return Err(Status::invalid_argument(
                "the request sets both toml and config; send only toml",
            ));
        }
        // If both fields are empty, parse the empty TOML: that is a valid configuration.
        (true, _) => {}
    }
    let (config, faults) = document::parse_toml("toml", toml);
    let errors = faults.iter().filter(|fault| fault.is_error()).map(ToString::to_string);
    let errors: Vec<String> = errors.collect();
    let Some(config) = config else {
        return Err(invalid(&errors));
    };
    let config = json(&config)?;
    Ok(ApplyRequest { config, toml: String::new(), ..request })
}

#[cfg(test)]
mod tests {
    use leasehold_model::Config;

    use super::*;

    fn parse(config: &[u8], toml: &str) -> Result<ApplyRequest, Status> {
        let (config, toml) = (config.to_vec(), toml.to_owned());
        toml_to_json(ApplyRequest { config, toml, if_revision: Some(7), ..ApplyRequest::default() })
    }

    #[test]
    fn toml_is_converted_to_json() {
        let toml = "[instance.a]\nvirtual_router_id = 1\ninterface = \"eth0\"\n\
                    virtual_ipaddress = [\"10.0.0.1/24\"]\n";
        let read = parse(b"", toml).unwrap();
        let config: Config = serde_json::from_slice(&read.config).unwrap();
        assert!(config.instances.contains_key("a"));
        assert_eq!((read.toml.as_str(), read.if_revision), ("", Some(7)));
        let nothing = parse(b"", "").unwrap();
        assert_eq!(serde_json::from_slice::<Config>(&nothing.config).unwrap(), Config::default());
        assert_eq!(parse(b"{}", "").unwrap().config, b"{}");
    }

    #[test]
    fn every_fault_is_reported_with_its_position() {
        let why = parse(b"", "[instance.a]\npriority = 999\n").unwrap_err();
        assert!(why.message().contains("toml:2:12: error: priority 999"), "{}", why.message());
        assert!(why.message().contains("virtual_router_id is missing"), "{}", why.message());
        let many: String = (0..300).map(|nth| format!("[instance.a{nth}]\n")).collect();
        let why = parse(b"", &many).unwrap_err();
        assert!(why.message().len() < 5000 && why.message().ends_with(" more faults"));
        assert!(parse(b"{}", "x = 1").unwrap_err().message().contains("sets both toml and config"));
    }
}
