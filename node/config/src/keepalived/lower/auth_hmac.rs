//! Reads an `auth_hmac` block.

use leasehold_model::{AntiReplay, AuthHmac, HmacKey, HmacMode};

use super::Lower;
use super::value::{any, number};
use crate::keepalived::keywords::Block;
use crate::keepalived::syntax::Statement;

impl Lower<'_> {
    pub(super) fn auth_hmac(&mut self, statement: &Statement) -> Option<AuthHmac> {
        let block = self.block(statement)?;
        self.warn_unsupported(Block::AuthHmac, block);
        let mut auth = AuthHmac::default();
        for line in block {
            match line.name() {
                "key" => auth.keys.push(HmacKey {
                    value: self.after(&line.keyword, line.arguments.get(1), "a key", any)?,
                    id: self.after(
                        &line.keyword,
                        line.arguments.first(),
                        "an id of 1 to 255",
                        number(1, 255),
                    )?,
                }),
                "active_key" => auth.active_key = self.value(line, "1 to 255", number(1, 255))?,
                "mode" => auth.mode = self.choice(line, &HmacMode::NAMED)?,
                "anti_replay" => auth.anti_replay = self.choice(line, &AntiReplay::NAMED)?,
                "time_window" => auth.time_window_s = self.value(line, "1 to 300", number(1, 300)),
                _ => {}
            }
        }
        auth.keys.sort_by_key(|key| key.id);
        Some(auth)
    }
}
