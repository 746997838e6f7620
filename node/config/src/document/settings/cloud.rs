//! `[instance.NAME.cloud]`: the provider that attaches the addresses to the holder.

use leasehold_model::{AwsSettings, Cloud, CloudCommands, CloudUrls, HetznerSettings};

use super::notify::{command, script};
use super::secret_url;
use crate::document::codec::*;

/// Wraps the settings of one provider in its variant of [`Cloud`].
macro_rules! provider {
    ($variant:ident, $settings:expr) => {
        $settings.map(
            |settings| Box::new(Cloud::$variant(settings)),
            |cloud| {
                let Cloud::$variant(settings) = &**cloud else { return None };
                Some(settings.clone())
            },
        )
    };
}

pub(super) fn cloud() -> Codec<Box<Cloud>> {
    let each = [
        Variant {
            word: "aws",
            noun: "the provider aws",
            help: "By default, the VIPs are secondary private addresses.",
            settings: provider!(Aws, aws()),
        },
        Variant {
            word: "hetzner",
            noun: "the provider hetzner",
            help: "The VIPs are floating IPs of Hetzner Cloud.",
            settings: provider!(Hetzner, hetzner()),
        },
        Variant {
            word: "command",
            noun: "the provider command",
            help: "Two programs attach the addresses and check where they are.",
            settings: provider!(Command, commands()),
        },
    ];
    variants("cloud", "provider", Short::Identity, |cloud| cloud.provider(), each)
}

fn aws() -> Settings<AwsSettings> {
    settings! { AwsSettings::default();
        /// The allocation ID of an Elastic IP, which is associated with the holder's own address.
        elastic_ip: text().optional(),
        /// The IDs of the route tables in which each VIP's route leads to the holder.
        route_tables: set(text()),
        urls: urls(),
    }
}

fn hetzner() -> Settings<HetznerSettings> {
    settings! { HetznerSettings::default();
        /// The file on each director that has the API token.
        token_file: text().or("`/etc/leasehold/hetzner-token`"),
        urls: urls(),
    }
}

fn urls() -> Settings<CloudUrls> {
    settings! { CloudUrls::default();
        /// The scheme, host and port of the API.
        api_url: secret_url().or("the provider's"),
        /// The scheme, host and port of the metadata service.
        metadata_url: secret_url().or("the provider's"),
    }
}

fn commands() -> Settings<CloudCommands> {
    let attach = command(String::new());
    let check = command(String::new());
    settings! { CloudCommands { attach, check, interval_ms: 10_000, timeout_ms: 60_000 };
        /// Attaches the addresses to this director, and exits with 0.
        attach: script().essential(),
        /// Exits with 0 if the addresses are attached to this director, and with 7 if they are not.
        check: script().essential(),
        /// The time between two runs of `check` on a director.
        interval_ms: number(500..=3_600_000),
        /// The time after which either command is killed.
        timeout_ms: number(100..=3_600_000),
    }
}
