//! Checks that every outage has a way out: the VIPs return in time, by themselves or by the commands
//! that `status` prints, and those commands lose no acknowledged change. The same waits judge a promised
//! margin, and a cluster without a fault must promise one.

use std::time::Duration;

use super::{Judged, Run, Violation, ms, plural};
use crate::history::{Nanos, Remedy, WayOut};

/// It allows for the daemons' starts, an election and a lease on a very busy machine.
pub const RETURNS_WITHIN: Duration = Duration::from_secs(30);

/// After a short failure of a client check, the directors' turns take up to about a minute.
pub const RETURNS_AFTER_CHECKS_WITHIN: Duration = Duration::from_secs(90);

pub(super) fn judge(run: &Run) -> Judged {
    let all = &run.observations.ways_out;
    let Some(slowest) = all.iter().max_by_key(|way_out| length_ns(way_out)) else {
        return Judged::nothing("the run never waited for the VIPs");
    };
    let violations = all
        .iter()
        .flat_map(|way_out| faults(way_out).map(|what| Violation::new(way_out.from_ns, what)));
    let commands: usize = all.iter().map(|way_out| way_out.remedies.len()).sum();
    let mut note = format!("{}, {}", plural(all.len(), "wait"), plural(commands, "command"));
    if let Some(length_ns) = length_ns(slowest) {
        note += &format!("; slowest return: {} after {}", ms(length_ns), slowest.after);
    }
    Judged::by(violations.collect(), &[], vec![note])
}

fn length_ns(way_out: &WayOut) -> Option<Nanos> {
    Some(way_out.served_ns?.saturating_sub(way_out.from_ns))
}

fn faults(way_out: &WayOut) -> impl Iterator<Item = String> {
    let WayOut { after, within_ns, down, remedies, acknowledged, saved, denied_margin, .. } =
        way_out;
    let failed = remedies.iter().filter_map(move |Remedy { node, command, error }| {
        Some(format!("after {after}, `{command}` on {node}: {}", error.as_ref()?))
    });
    let late = length_ns(way_out).is_none_or(|length_ns| length_ns > *within_ns).then(|| {
        let seconds = within_ns / 1_000_000_000;
        match denied_margin {
            Some(headline) => format!("after {after}, no margin is promised: {headline}"),
            None => format!("{down:?} did not return within {seconds} s after {after}"),
        }
    });
    let lost = acknowledged.filter(|value| !saved.contains(value)).map(|value| {
        format!("after {after}, the acknowledged document {value} is in no saved file")
    });
    failed.chain(late).chain(lost)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::check::Verdict;
    use crate::history::Observations;

    fn good() -> WayOut {
        WayOut {
            from_ns: 100,
            within_ns: 30,
            served_ns: Some(130),
            remedies: vec![Remedy::default()],
            acknowledged: Some(7),
            saved: vec![6, 7],
            ..WayOut::default()
        }
    }

    fn judged(way_out: WayOut) -> Judged {
        let written = Observations { ways_out: vec![good(), way_out], ..Observations::default() };
        judge(&run(Vec::new(), Observations::from_lines(&written.to_lines()).unwrap()))
    }

    #[test]
    fn a_late_vip_a_failed_command_and_a_lost_change_are_violations() {
        assert_eq!(judged(good()).verdict, Verdict::Valid);
        let refused = Remedy { error: Some("in use".to_owned()), ..Remedy::default() };
        for (way_out, text) in [
            (WayOut { served_ns: Some(131), ..good() }, "did not return"),
            (WayOut { served_ns: None, ..good() }, "did not return"),
            (WayOut { served_ns: None, denied_margin: Some("OK".into()), ..good() }, "no margin"),
            (WayOut { remedies: vec![refused], ..good() }, "in use"),
            (WayOut { saved: vec![6], ..good() }, "document 7 is in no saved file"),
        ] {
            let judged = judged(way_out);
            assert!(matches!(violations(&judged), [only] if only.what.contains(text)), "{text}");
        }
    }
}
