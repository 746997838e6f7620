//! The fake provider as Hetzner Cloud. Its floating IP is on the second page of the list. The one
//! on the first page follows it, but its own actions never end.

use std::sync::Arc;

use serde_json::{Value, json};

use super::fake::{Fake, Refusal, SECRET};
use super::server::{Request, Response};

pub(super) fn server_id(director: usize) -> usize {
    5_000_000_000 + director
}

pub(super) fn api(fake: &Arc<Fake>, request: &Request, refusal: Option<Refusal>) -> Response {
    let error =
        |status, code| (status, json!({"error": {"code": code, "message": SECRET}}).to_string());
    match refusal {
        None if request.field("authorization") == format!("Bearer {SECRET}") => {}
        None | Some(Refusal::Expired) => return error(401, "unauthorized"),
        Some(Refusal::ReadOnly) => return error(403, "token_readonly"),
        Some(Refusal::Locked) => return error(423, "locked"),
        Some(Refusal::Throttled | Refusal::Down) => return error(429, "rate_limit_exceeded"),
    }
    let state = fake.state();
    let (server, accepted, finished) =
        (state.owner.map(server_id), state.attaches.len(), state.finished);
    let outsider = state.outsider.map(|nth| format!("GET /v1/servers/{}", server_id(nth)));
    let actions_fail = state.actions_fail;
    drop(state);
    let action = |id: usize| json!({"action": {"id": id, "status": if id <= finished { "success" } else { "running" }}});
    let page = |id: u8, ip: String, next: Option<u8>| {
        let floating_ip = json!({"id": id, "ip": ip, "server": server, "blocked": false});
        json!({"floating_ips": [floating_ip], "meta": {"pagination": {"next_page": next}}})
    };
    let body: Value = serde_json::from_str(&request.body).unwrap_or_default();
    let reply = match request.target.as_str() {
        "GET /v1/floating_ips" if request.field("page") == "1" => {
            page(1, "203.0.113.9".to_owned(), Some(2))
        }
        "GET /v1/floating_ips" => page(2, fake.kind.address().to_string(), None),
        "PUT /v1/floating_ips/1" | "PUT /v1/floating_ips/2" if body == json!({}) => json!({}),
        path if path.starts_with("GET /v1/servers") && Some(path) != outsider.as_deref() => {
            json!({})
        }
        path if path.starts_with("GET /v1/actions") && actions_fail => {
            json!({"action": {"status": "error", "error": {"code": "server_error"}}})
        }
        "POST /v1/floating_ips/1/actions/assign" => action(usize::MAX),
        "POST /v1/floating_ips/2/actions/assign" if actions_fail => action(usize::MAX),
        "POST /v1/floating_ips/2/actions/assign" if accepted > finished => {
            return error(423, "locked");
        }
        "POST /v1/floating_ips/2/actions/assign"
            if body["server"] == server_id(request.director) =>
        {
            fake.attach(request.director);
            return (201, action(accepted + 1).to_string());
        }
        other => match other.strip_prefix("GET /v1/actions/").and_then(|id| id.parse().ok()) {
            Some(id) => action(id),
            None => return error(404, "not_found"),
        },
    };
    (200, reply.to_string())
}
