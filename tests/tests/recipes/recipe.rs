//! A cluster that is set up as one page says.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{Observer, Result, Returns, find_binary};
use leasehold_tests::{Folder, examples};

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));

pub(crate) struct Recipe {
    observer: Observer,
    pub(crate) cluster: Cluster,
    pub(crate) folder: Folder,
    page: String,
    instance: &'static str,
}

impl Recipe {
    pub(crate) fn start(name: &str, instance: &'static str) -> Result<Self> {
        let page = format!("recipes/{name}.md");
        let file = &examples(&page, "toml")[0];
        let witness = file.contains("[cluster.witnesses]");
        let cluster = Cluster::start(&Plan {
            directors: 3 - usize::from(witness),
            witness,
            logs_grants: true,
            ..Plan::new(find_binary()?)
        })?;
        for (node, last) in cluster.nodes().iter().zip(181..) {
            node.host.add_address("eth0", &format!("192.168.1.{last}/24"))?;
        }
        cluster.apply("toml", file)?;
        let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
        Ok(Self { observer, cluster, folder: Folder::writable(), page, instance })
    }

    pub(crate) fn blocks(&self, language: &str) -> Vec<String> {
        examples(&self.page, language)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        std::fs::write(self.folder.join(name), text).expect("a file");
        self.folder.join(name)
    }

    /// Runs the page's command on the client.
    pub(crate) fn request(&self) -> Result<String> {
        self.cluster.client.run("timeout", &["2", "sh", "-c", &self.blocks("sh")[0]])
    }

    /// Waits until a director other than `old` answers for the VIP, and returns it.
    pub(crate) fn wait_for_holder(&self, old: Option<usize>) -> Result<usize> {
        let holder = self.cluster.wait_for("a new holder", |this| {
            this.holder(self.instance).filter(|new| Some(*new) != old)
        })?;
        self.observer.wait_for(VIP, Some(self.cluster.nodes()[holder].port.mac), SOON)?;
        Ok(holder)
    }

    /// Like `wait_for_holder`, and then waits for a reply that contains `expected`.
    pub(crate) fn wait_for_service(&self, old: Option<usize>, expected: &str) -> Result<usize> {
        let holder = self.wait_for_holder(old)?;
        self.cluster.wait_for("a reply", |_| {
            self.request().ok().filter(|reply| reply.contains(expected))
        })?;
        Ok(holder)
    }

    pub(crate) fn wait_for_verdict(&self, verdict: &str) -> Result<String> {
        self.cluster.wait_for(verdict, |this| {
            this.cli(2, &["status"]).ok().filter(|text| text.contains(&format!("{verdict}: ")))
        })
    }

    pub(crate) fn assert_one_answerer(self) -> Result<()> {
        let seen = self.observer.stop()?;
        assert_eq!(
            seen.duplicates(VIP, Returns::Granted(&self.cluster.grants(self.instance)?)),
            []
        );
        Ok(())
    }
}
