# Packages the files that .ci/package has built and staged.
Name: leasehold
Version: %{package_version}
Release: 1
Summary: Failover of virtual IPs and load balancing without split brain
License: Apache-2.0 AND LGPL-2.1-or-later
AutoReqProv: no
Recommends: kmod nftables

%global __os_install_post %{nil}
%global _build_id_links none

%description
Leasehold replaces keepalived on Linux load balancers. It fails over virtual
IP addresses, programs IPVS and checks real servers.

%install
cp -a %{_topdir}/root/. %{buildroot}
gzip -9n %{buildroot}/usr/share/man/man8/*
# The files in directories that other packages share.
cd %{buildroot}
find usr -type d -name leasehold -prune -o -type f -printf '/%%p\n' >%{_topdir}/files

%files -f %{_topdir}/files
%dir /etc/leasehold
%config(noreplace) /etc/default/leasehold
%doc /usr/share/doc/leasehold
%license /usr/share/licenses/leasehold
/usr/share/ansible/roles/leasehold

%post
#SCRIPTS#
if [ -d /run/systemd/system ]; then
    before_restart
    [ "$1" != 1 ] || after_first_installation
    systemctl daemon-reload || true
    systemctl try-restart leasehold.service || true
    witnesses try-restart
fi

%preun
#SCRIPTS#
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now leasehold.service || true
    witnesses stop
fi
# In a chroot or with --root, the fence belongs to another system.
if [ "$1" = 0 ] && [ / -ef /proc/1/root ]; then
    remove_fence
fi

%postun
#SCRIPTS#
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true
[ "$1" != 0 ] || report_kept_keys ""
