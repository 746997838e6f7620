//! `FILE_CHECK`: a health check by the number in a tracked file, with keepalived's semantics.
//!
//! With weight 0, the real server is up while the number is 0; `reverse` inverts this. With any
//! other weight, the number times the weight is added to the real server's weight. There are no
//! retries.
//!
//! As in keepalived, a weighted check fails only when the product reaches `i32::MIN`, whereas an
//! instance has a fault at -254. A real server whose weight falls to 0 just gets no new
//! connections.
//!
//! The tracking thread reads the files, and publishes their [`Numbers`](crate::director::tracking::Numbers).

use leasehold_dataplane::checker::Effect;
use leasehold_model::{FileCheck, TrackFile};

use super::method::Outcome;

/// keepalived's `IPVS_WEIGHT_FAULT`.
const FAULT: i64 = i32::MIN as i64;

/// The check's outcome when `file` contains `number`.
pub(super) fn evaluate(check: &FileCheck, file: &TrackFile, number: i64) -> Outcome {
    let name = &check.track_file;
    let (weight, reverse) = weight(check, file);
    if weight == 0 {
        return if (number == 0) != reverse {
            Outcome::Passed(Effect::None)
        } else {
            let wanted = if reverse { "a non-zero number" } else { "0" };
            Outcome::Failed(format!("file {name} contains {number}, expected {wanted}"))
        };
    }
    let signed = if reverse { -weight } else { weight };
    let sum = number.saturating_mul(signed).min(i64::from(i32::MAX));
    match i32::try_from(sum) {
        Ok(more) if sum > FAULT => Outcome::Passed(Effect::Add(more)),
        Ok(_) | Err(_) => Outcome::Failed(format!(
            "file {name} contains {number}, which is too low when multiplied by weight \
                 {signed}"
        )),
    }
}

/// Returns the effective weight and `reverse`. If the check sets a weight, both values come from
/// the check. Otherwise the weight comes from the file (default 1), and `reverse` is true if the
/// check or the file sets `reverse`.
fn weight(check: &FileCheck, file: &TrackFile) -> (i64, bool) {
    let own = check.weight;
    match own.weight {
        Some(weight) => (i64::from(weight), own.reverse),
        None => {
            let weight = file.weight.weight.unwrap_or(1);
            (i64::from(weight), own.reverse || file.weight.reverse)
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::Weight;

    use super::*;

    /// The outcome for `number`. `check` and `file` are each a pair of weight and `reverse`.
    fn outcome(check: (Option<i16>, bool), file: (Option<i16>, bool), number: i64) -> Outcome {
        let weight = |(weight, reverse)| Weight { weight, reverse };
        let check = FileCheck { track_file: "load".to_owned(), weight: weight(check) };
        let path = "/f".to_owned();
        let file = TrackFile { file: path, weight: weight(file), init: None, overwrite: false };
        evaluate(&check, &file, number)
    }

    fn failed(why: &str) -> Outcome {
        Outcome::Failed(format!("file load contains {why}"))
    }

    const NONE: (Option<i16>, bool) = (None, false);

    #[test]
    fn with_weight_0_only_0_passes_and_reverse_inverts_that() {
        let passed = Outcome::Passed(Effect::None);
        for weights in [((Some(0), false), NONE), (NONE, (Some(0), false))] {
            assert_eq!(outcome(weights.0, weights.1, 0), passed);
            assert_eq!(outcome(weights.0, weights.1, 1), failed("1, expected 0"));
            assert_eq!(outcome(weights.0, weights.1, -1), failed("-1, expected 0"));
        }
        for weights in [((Some(0), true), NONE), (NONE, (Some(0), true))] {
            assert_eq!(outcome(weights.0, weights.1, 0), failed("0, expected a non-zero number"));
            assert_eq!(outcome(weights.0, weights.1, 1), passed);
            assert_eq!(outcome(weights.0, weights.1, -1), passed);
        }
    }

    #[test]
    fn the_number_times_the_weight_is_added() {
        let more = |more| Outcome::Passed(Effect::Add(more));
        assert_eq!(outcome(NONE, NONE, 5), more(5), "the weight is 1");
        assert_eq!(outcome((Some(3), false), NONE, 5), more(15));
        assert_eq!(outcome((Some(-3), false), NONE, 5), more(-15));
        assert_eq!(outcome((Some(3), true), NONE, 5), more(-15));
        assert_eq!(outcome((Some(3), false), NONE, -5), more(-15));
        assert_eq!(outcome((Some(3), false), NONE, 0), more(0));
        assert_eq!(outcome(NONE, (Some(2), true), 5), more(-10), "the file's");
        assert_eq!(outcome((Some(3), false), (Some(2), true), 5), more(15), "the check's own");
        assert_eq!(outcome((None, true), (Some(2), false), 5), more(-10));
        assert_eq!(outcome(NONE, NONE, -254), more(-254), "-254 is a fault only for instances");
    }

    #[test]
    fn the_product_fails_at_i32_min_and_saturates_at_i32_max() {
        let (most, least) = (i64::from(i32::MAX), i64::from(i32::MIN));
        assert_eq!(
            outcome(NONE, NONE, least),
            failed("-2147483648, which is too low when multiplied by weight 1")
        );
        assert_eq!(outcome(NONE, NONE, least + 1), Outcome::Passed(Effect::Add(i32::MIN + 1)));
        assert_eq!(outcome((Some(2), false), NONE, most), Outcome::Passed(Effect::Add(i32::MAX)));
        assert!(matches!(outcome((Some(-2), false), NONE, most), Outcome::Failed(_)));
        assert_eq!(
            outcome((Some(9), false), NONE, i64::MAX),
            Outcome::Passed(Effect::Add(i32::MAX))
        );
        assert!(matches!(outcome((Some(9), true), NONE, i64::MAX), Outcome::Failed(_)));
    }
}
