---
# If a host does not come back, the play ends before the next host is touched.
- name: Restart {{ leasehold_turn }}
  when: inventory_hostname == leasehold_turn
  any_errors_fatal: true
  block:
    - name: Wait until the cluster can spare this host
      ansible.builtin.shell:
        cmd: "{{ leasehold_wait_until_spare }}"
        # A host that has not joined yet may need the restart to do so.
        removes: "{{ leasehold_data_dir }}/node.json"
      changed_when: false

    # The package restarts the daemon. A director hands its VIPs over first.
    - name: Upgrade the package
      ansible.builtin.import_tasks: install.yml
      when: leasehold_version.stdout == 'other'

    - name: Restart the witness
      ansible.builtin.systemd:
        name: "{{ leasehold_unit }}"
        state: restarted
      when: leasehold_version.stdout != 'other'

    - name: Wait until this host is back
      ansible.builtin.shell: "{{ leasehold_wait_until_spare }}"
      changed_when: false
