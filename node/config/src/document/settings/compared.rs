//! Lists settings as text. The keepalived.conf import compares these lists to find the settings
//! that differ between nodes.

use std::sync::LazyLock;

use leasehold_model::{
    Alerts, Global, Instance, RealServer, SyncGroup, TrackFile, TrackProcess, TrackScript,
    VirtualServer,
};

use super::{global, instance, notify, track, virtual_server};
use crate::document::codec::{Settings, Value};
use crate::document::write::Entries;

/// A key and the TOML of its value.
pub(crate) type Setting = (&'static str, String);

/// Defines functions that list the settings of a table. The functions skip inner sections. They
/// also skip the keys in `except`, because the import merges those keys by separate rules.
macro_rules! compared {
    ($(fn $name:ident($type:ty) = $settings:expr $(, except $except:expr)*;)*) => {$(
        pub(crate) fn $name(value: &$type) -> Vec<Setting> {
            static TABLE: LazyLock<(Settings<$type>, Vec<&str>)> = LazyLock::new(|| {
                ($settings, std::iter::empty()$(.chain($except))*.collect())
            });
            written(&TABLE.0, &TABLE.1, value)
        }
    )*};
}

compared! {
    fn global_settings(Global) = global::global(),
        except ["dataplane", "drain_timeout_ms", "lvs_timeouts", "lvs_sync_daemon"];
    fn alerts_settings(Alerts) = notify::alerts();
    fn vrrp_settings(Instance) = instance::instance(),
        except ["virtual_router_id", "interface", "priority", "advert_int_ms", "authentication"],
        except ["preempt", "preempt_delay_ms", "virtual_ipaddress", "virtual_ipaddress_excluded"],
        except ["auth_hmac"], except notify::notify().names(), except track::tracking().names();
    fn sync_group_settings(SyncGroup) = instance::sync_group(),
        except notify::notify().names(), except track::tracking().names();
    fn script_settings(TrackScript) = track::script(), except ["script"];
    fn process_settings(TrackProcess) = track::process();
    fn file_settings(TrackFile) = track::file();
    fn server_settings(VirtualServer) = virtual_server::virtual_server(),
        except ["address", "fwmark", "family", "group", "protocol"];
    fn real_server_settings(RealServer) = virtual_server::real_server(), except ["address"];
}

fn written<T: Value>(settings: &Settings<T>, except: &[&str], value: &T) -> Vec<Setting> {
    let mut all = Vec::new();
    settings.write(value, &mut Entries::Pairs(&mut all));
    all.retain(|(key, _)| !except.contains(key));
    all
}
