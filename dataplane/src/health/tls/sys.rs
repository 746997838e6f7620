//! Initialises OpenSSL with an option that its crate does not offer.
#![expect(unsafe_code, reason = "no safe crate makes this call")]

use std::ffi::{c_int, c_void};

use openssl::error::ErrorStack;

const OPENSSL_INIT_NO_LOAD_CONFIG: u64 = 0x80;

/// Other threads may still be in a handshake when the process exits.
const OPENSSL_INIT_NO_ATEXIT: u64 = 0x8_0000;

unsafe extern "C" {
    fn OPENSSL_init_ssl(options: u64, settings: *const c_void) -> c_int;
}

/// Keeps OpenSSL from reading `openssl.cnf`, or the file in `OPENSSL_CONF`. It would load the
/// providers and engines that the file names, and those can crash a static binary.
///
/// The first initialisation decides, so call this before any other function of OpenSSL.
pub(super) fn initialise_without_configuration() -> Result<(), ErrorStack> {
    let options = OPENSSL_INIT_NO_LOAD_CONFIG | OPENSSL_INIT_NO_ATEXIT;
    // SAFETY: the settings may be null, and any thread may repeat the call.
    let result = unsafe { OPENSSL_init_ssl(options, std::ptr::null()) };
    if result == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}
