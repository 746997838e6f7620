//! What open flows carry: the instant of sending, marked so that it can be found in any frame.

const MARK: [u8; 8] = *b"lab-sent";
const LENGTH: usize = 16;

pub(crate) fn of(sent_ns: u64) -> [u8; LENGTH] {
    let mut stamp = [0; LENGTH];
    stamp[..MARK.len()].copy_from_slice(&MARK);
    stamp[MARK.len()..].copy_from_slice(&sent_ns.to_be_bytes());
    stamp
}

/// The latest instant that is stamped in `bytes`. They can't have been sent before it.
pub(crate) fn newest(bytes: &[u8]) -> Option<u64> {
    let instant = |window: &[u8]| window.strip_prefix(&MARK)?.try_into().ok();
    bytes.windows(LENGTH).filter_map(instant).map(u64::from_be_bytes).max()
}
