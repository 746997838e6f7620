//! A control plane that kubeadm makes on three booted hosts, each with etcd and an API server.
//!
//! There are no container images, so `data/kubernetes/static-pod` stands in for the kubelet. The
//! programs are those of `.ci/setup/programs kubernetes`.

mod clients;

use std::time::Duration;

use leasehold_lab::{LabError, Result};

use super::RecipeHosts;
use crate::booted::BootedHost;
use crate::root;

pub use clients::Interruption;

const API_SERVER: &str = "static-pod@kube-apiserver";
const ETCD: &str = "static-pod@etcd";

/// Encrypts the certificates that `kubeadm init` leaves in the cluster for `kubeadm join`.
const CERTIFICATE_KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// These need a kubelet or a container runtime. No test needs the scheduler or the controllers.
const SKIPPED_PHASES: &str = "preflight,kubelet-start,control-plane/controller-manager,\
    control-plane/scheduler,wait-control-plane,mark-control-plane,kubelet-finalize,addon";

pub struct ControlPlane {
    pub recipe: RecipeHosts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The holder's API server is killed, and stays down.
    Kill,
    /// The holder's API server stops running, with its connections open.
    Hang,
    /// The holder loses its power.
    PowerLoss,
    /// Every etcd stops running for [`Fault::STALL`].
    EtcdStall,
}

impl Fault {
    pub const ALL: [Self; 4] = [Self::Kill, Self::Hang, Self::PowerLoss, Self::EtcdStall];
    pub const STALL: Duration = Duration::from_secs(8);
}

impl ControlPlane {
    /// Follows the recipe.
    pub fn behind_leasehold() -> Result<Self> {
        let plane = Self::boot()?;
        plane.recipe.set_up();
        plane.create(plane.recipe.page.commands("--control-plane-endpoint"));
        Ok(plane)
    }

    /// Follows kubeadm's own guide.
    pub fn behind_keepalived_and_haproxy() -> Result<Self> {
        let plane = Self::boot()?;
        for host in plane.hosts() {
            host.install_spare("haproxy");
            host.write("/etc/haproxy/haproxy.cfg", &data("haproxy.cfg"));
            host.run("systemctl restart haproxy");
        }
        plane.recipe.start_keepalived(3, &data("keepalived.conf"));
        plane.create("--control-plane-endpoint 192.168.1.100:8443");
        Ok(plane)
    }

    fn boot() -> Result<Self> {
        let programs = root().join("target/kubernetes/bin").canonicalize();
        let programs = programs.map_err(|_| LabError::Missing {
            program: "kubeadm".to_owned(),
            install: "sh .ci/setup/programs kubernetes".to_owned(),
        })?;
        let recipe = RecipeHosts::prepare("kubernetes")?;
        recipe.site.all().for_each(|host| host.share(&programs, "/opt/kubernetes"));
        recipe.site.boot()?;
        for host in recipe.site.all() {
            host.run("ln -s /opt/kubernetes/kube{adm,ctl} /usr/local/bin");
        }
        for (host, nth) in recipe.site.hosts.iter().zip(181..) {
            host.write("/usr/local/bin/static-pod", &data("static-pod"));
            host.write("/etc/systemd/system/static-pod@.service", &data("static-pod@.service"));
            let pod = data("mirror-pod.yaml").replace("ADDRESS", &format!("192.168.1.{nth}"));
            host.write("/root/mirror-pod.yaml", &pod.replace("HOST", host.name()));
            // kubeadm takes the host's address from its default route. The desk forwards nothing.
            host.append("/etc/systemd/network/eth0.network", "Gateway=192.168.1.50\n");
            host.run("ip route add default via 192.168.1.50");
        }
        Ok(Self { recipe })
    }

    fn hosts(&self) -> &[BootedHost] {
        &self.recipe.site.hosts
    }

    /// Runs `kubeadm init` on ds1, and joins the other hosts through the VIP.
    fn create(&self, endpoint_option: &str) {
        let first = self.recipe.host(0);
        first.run(&format!(
            "systemctl enable --now {ETCD} {API_SERVER}
             kubeadm init {endpoint_option} --kubernetes-version $(kubeadm version -o short) \
                --cri-socket unix:///run/none.sock --skip-phases {SKIPPED_PHASES} \
                --upload-certs --certificate-key {CERTIFICATE_KEY}"
        ));
        let credentials = first.read("/etc/kubernetes/admin.conf");
        self.recipe.site.all().for_each(|host| host.write("/root/.kube/config", &credentials));
        first.run("kubectl apply -f mirror-pod.yaml");
        let settings = format!(
            "{{apiVersion: kubeadm.k8s.io/v1beta4, kind: JoinConfiguration,
              nodeRegistration: {{criSocket: 'unix:///run/none.sock'}},
              controlPlane: {{certificateKey: '{CERTIFICATE_KEY}'}},
              discovery: {{file: {{kubeConfigPath: /root/.kube/config}}}}}}"
        );
        for host in &self.hosts()[1..] {
            host.write("/root/join.yaml", &format!("---\n{settings}"));
            host.run(&format!(
                "kubeadm join phase control-plane-prepare all --config join.yaml
                 systemctl enable --now {ETCD}
                 kubeadm join phase etcd-join --config join.yaml
                 systemctl enable --now {API_SERVER}"
            ));
            host.wait_for("kubectl apply -f mirror-pod.yaml");
        }
        self.wait_until_ready();
    }

    /// Waits until every API server is ready, and the VIP leads to one.
    pub fn wait_until_ready(&self) {
        let ready = "kubectl get --raw /readyz --request-timeout 3s";
        for nth in 181..184 {
            self.recipe
                .site
                .desk
                .wait_for(&format!("{ready} --server https://192.168.1.{nth}:6443"));
        }
        self.recipe.site.desk.wait_for(ready);
    }

    /// Makes every API server refuse requests without credentials.
    pub fn refuse_anonymous_requests(&self) {
        for host in self.hosts() {
            host.run(&format!(
                "sed -i '/- kube-apiserver$/a\\    - --anonymous-auth=false' \
                    /etc/kubernetes/manifests/kube-apiserver.yaml
                 systemctl kill -s KILL {API_SERVER}"
            ));
        }
        for host in self.hosts() {
            host.wait_for("curl -sk -m 3 https://127.0.0.1:6443/readyz | grep Unauthorized");
        }
    }

    /// Injects a fault under clients, waits until they work again, and repairs it.
    pub fn suffer(&self, fault: Fault) -> Result<Interruption> {
        let holder = self.recipe.host(self.recipe.wait_for_holder(None));
        let signal_etcd = |signal| {
            let command = format!("systemctl kill -s {signal} {ETCD}");
            self.hosts().iter().try_for_each(|host| host.try_run(&command).map(drop))
        };
        let signal = |signal| format!("systemctl kill -s {signal} {API_SERVER}");
        let interruption = clients::measure(&self.recipe.site.desk, || match fault {
            Fault::Kill => holder
                .try_run(&format!("{}; systemctl stop {API_SERVER}", signal("KILL")))
                .map(drop),
            Fault::Hang => holder.try_run(&signal("STOP")).map(drop),
            Fault::PowerLoss => holder.power_off(),
            Fault::EtcdStall => {
                signal_etcd("STOP")?;
                // Sleeps as long as the fault lasts.
                std::thread::sleep(Fault::STALL);
                signal_etcd("CONT")
            }
        })?;
        match fault {
            Fault::Kill => drop(holder.run(&format!("systemctl start {API_SERVER}"))),
            Fault::Hang => drop(holder.run(&signal("CONT"))),
            Fault::PowerLoss => holder.boot()?,
            Fault::EtcdStall => {}
        }
        self.wait_until_ready();
        Ok(interruption)
    }
}

fn data(name: &str) -> String {
    std::fs::read_to_string(root().join("tests/data/kubernetes").join(name)).expect("the file")
}
