//! The payload of open flows: a marker and the send time. The marker is easy to find in a frame.

const MARK: [u8; 8] = *b"lab-sent";
const LENGTH: usize = 16;

pub(crate) fn of(sent_ns: u64) -> [u8; LENGTH] {
    let mut stamp = [0; LENGTH];
    stamp[..MARK.len()].copy_from_slice(&MARK);
    stamp[MARK.len()..].copy_from_slice(&sent_ns.to_be_bytes());
    stamp
}

/// The latest timestamp in `bytes`. The bytes cannot have been sent before that time.
pub(crate) fn newest(bytes: &[u8]) -> Option<u64> {
    let instant = |window: &[u8]| window.strip_prefix(&MARK)?.try_into().ok();
    bytes.windows(LENGTH).filter_map(instant).map(u64::from_be_bytes).max()
}
