//! `timing`: shows, measures and changes the cluster's timing.

use leasehold_daemon::support::out;
use leasehold_daemon::support::status::decode;
use leasehold_node_core::changes::cluster_file::TimingSetting;
use leasehold_node_core::changes::timing_measurement::{MemberMeasurement, TimingMeasurement};
use leasehold_node_core::observability::status;
use leasehold_proto::control::{SetTimingRequest, SurveyRequest};

use super::members::request_change;
use super::show::{self, align};
use crate::args::Timing;
use crate::support::client::Target;
use crate::support::progress::with_elapsed_time;

pub(crate) fn timing(target: &Target, args: &Timing) -> anyhow::Result<()> {
    let (profile, ttl_ms) = match args.timing {
        Some(TimingSetting::Ttl(ttl)) => (None, Some(ttl.as_millis().try_into()?)),
        named => (named.map(|named| named.to_string()), None),
    };
    if profile.is_some() || ttl_ms.is_some() {
        let request = SetTimingRequest { profile: profile.unwrap_or_default(), ttl_ms };
        return request_change(target, "changing the timing", args.output, async |mut client| {
            client.set_timing(request).await
        });
    }
    if args.measure {
        let json = measure(target)?;
        return out::data(&if args.output.json {
            json
        } else {
            table(&serde_json::from_str(&json)?)
        });
    }
    let text = show::fetch_membership_text(target)?;
    let timing = decode(&text)?.cluster.timing;
    out::data(&match args.output.json {
        true => show::part(&text, show::TIMING)?.to_string(),
        false => describe(&timing),
    })
}

pub(crate) fn measure(target: &Target) -> anyhow::Result<String> {
    let request = SurveyRequest { local: false };
    let answer = target.ask(async |mut client| {
        with_elapsed_time("measuring", client.measure_timing(request)).await
    });
    Ok(answer?.json)
}

fn describe(timing: &status::Timing) -> String {
    let auto = if timing.auto { " (automatic)" } else { "" };
    let mut text = format!(
        "profile {}{auto}: ttl {} ms, renewals every {} ms",
        timing.profile.as_deref().unwrap_or("custom"),
        timing.ttl_ms,
        timing.renew_ms
    );
    if let Some(longer) = timing.longer_ttl_ms {
        text += &format!(
            "\nthe previous ttl of {longer} ms applies until every holder uses the new ttl"
        );
    }
    text
}

fn table(survey: &TimingMeasurement) -> String {
    let ms = |micros: u64| format!("{}.{} ms", micros / 1000, micros % 1000 / 100);
    let row = |(name, conditions): (&String, &Option<MemberMeasurement>)| {
        let Some(measured) = conditions else {
            return [name.as_str(), "-", "-", "no answer"].map(str::to_owned);
        };
        let round_trips = measured
            .round_trips_us
            .iter()
            .map(|(to, time)| format!("{to} {}", time.map_or_else(|| "no answer".to_owned(), ms)));
        [
            name.clone(),
            ms(measured.sync_us),
            ms(measured.late_us),
            round_trips.collect::<Vec<_>>().join(", "),
        ]
    };
    let heading = ["MEMBER", "SYNC", "LATE", "ROUND TRIPS"].map(str::to_owned);
    let rows: Vec<_> = [heading].into_iter().chain(survey.members.iter().map(row)).collect();
    let claim = survey
        .worst_claim()
        .map(|time| format!("a claim at the arbiter takes {time:.1?}\n"))
        .unwrap_or_default();
    format!("{}\n\n{claim}recommended profile: {}", align(&rows).trim_end(), survey.recommended())
}
