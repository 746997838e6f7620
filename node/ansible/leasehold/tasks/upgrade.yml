---
# If a host does not come back, the play ends before the next host is touched.
- name: Upgrade {{ leasehold_turn }}
  when: inventory_hostname == leasehold_turn
  any_errors_fatal: true
  block:
    - name: Wait until the cluster can spare this host
      ansible.builtin.command: "{{ leasehold_wait }}"
      changed_when: false

    # The package restarts the daemon. A director hands its VIPs over first.
    - name: Install the package
      ansible.builtin.apt:
        deb: "{{ leasehold_deb }}"
