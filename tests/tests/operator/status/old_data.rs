//! The page never shows old or invented data as current.

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::peers::web::Web;
use leasehold_lab::{Host, Result, find_binary};
use leasehold_tests::{Browser, INSTANCE};

use super::holders::{POOL, VIP, number_after, send_requests, site, wait_for_traffic};

/// The page of the standby ds3, which has drawn a curve of the traffic that ds1 serves.
struct Watched {
    browser: Browser,
    cluster: Cluster,
    _webs: Vec<(Web, Host)>,
    _requests: std::sync::Arc<()>,
}

impl Watched {
    fn start() -> Result<Self> {
        let (cluster, _webs) = site(&Plan::new(find_binary()?), POOL)?;
        let browser = Browser::open(&cluster.nodes()[2].host, None)?;
        let _requests = send_requests(cluster.client.clone());
        wait_for_traffic(&cluster, &browser, "ds1")?;
        browser.wait_for_line("curves 1;", SOON)?;
        Ok(Self { browser, cluster, _webs, _requests })
    }

    /// Makes ds3 drop the packets that `selector` matches, and waits for `text` on its page.
    fn drop_until(&self, selector: &str, text: &str) -> Result<String> {
        let mark = self.browser.mark();
        let rules = format!(
            "table ip cut {{ chain out {{ type filter hook output priority 0; {selector} drop; }}; }}"
        );
        self.cluster.nodes()[2].host.feed("nft", &["-f", "-"], &rules)?;
        self.browser.wait_for_line_after(mark, text, SOON)
    }

    fn heal_until(&self, text: &str) -> Result<String> {
        let mark = self.browser.mark();
        self.cluster.nodes()[2].host.run("nft", &["delete table ip cut"])?;
        self.browser.wait_for_line_after(mark, text, SOON * 2)
    }
}

#[test]
fn a_connection_that_hangs_shows_the_age_of_the_page_and_leaves_a_gap() -> Result<()> {
    let site = Watched::start()?;
    let page = site.drop_until("tcp dport 9740", "This page is ")?;
    assert!(number_after(&page, "This page is ") <= Some(4.0), "{page}");
    assert!(page.contains("visible as no answer") && !page.contains("OK:"), "{page}");
    site.browser.wait_for_line("This page is 8 s old", SOON)?;
    let page = site.heal_until("curves 2;")?;
    assert!(page.contains("visible as ok") && !page.contains("This page is"), "{page}");
    Ok(())
}

#[test]
fn a_holder_that_gives_no_readings_leaves_a_gap() -> Result<()> {
    let site = Watched::start()?;
    site.drop_until("ip daddr 192.168.1.1 tcp dport 7400", "– conn/s")?;
    site.heal_until("curves 2;").map(drop)
}

#[test]
fn a_hidden_tab_has_a_true_title_and_is_current_when_it_returns() -> Result<()> {
    let Watched { browser, cluster, _webs, .. } = Watched::start()?;
    browser.after("hide", "hidden as ok")?;
    let mark = browser.mark();
    cluster.nodes()[0].host.ip("link set eth0 down")?;
    browser.wait_for_line_after(mark, "hidden as degraded", SOON)?;
    cluster.eventually_prints(2, &["status"], &format!("{INSTANCE}      ds2"))?;
    let page = browser.after("show", "held by ds2")?;
    assert!(page.contains("visible as degraded"), "{page}");
    Ok(())
}

#[test]
fn the_filter_finds_a_vips_failovers_or_says_that_nothing_matches() -> Result<()> {
    let Watched { browser, cluster, _webs, .. } = Watched::start()?;
    cluster.cli(0, &["move", INSTANCE, "--to", "ds2"])?;
    browser.wait_for_line("ds1 → ds2", SOON)?;
    let page = browser.after("filter ds3", "FAILOVERS AND OUTAGES Nothing matches")?;
    assert!(!page.contains("None"), "{page}");
    browser.after(&format!("filter {VIP}"), "ds1 → ds2")?;
    let page = browser.after("scheme dark", "ds1 → ds2")?;
    assert!(page.contains("; legible;"), "{page}");
    Ok(())
}
