---
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ leasehold_package }}"
    dest: "{{ leasehold_deb }}"
    mode: "0644"

- name: Look for an installed version
  ansible.builtin.stat:
    path: /usr/bin/leasehold
    get_checksum: false
  register: leasehold_installed

- name: Install the package on new hosts
  ansible.builtin.apt:
    deb: "{{ leasehold_deb }}"
  when: not leasehold_installed.stat.exists

- name: Write the cluster file and the secret
  ansible.builtin.import_tasks: files.yml

- name: Start the daemon
  ansible.builtin.systemd:
    name: "{{ leasehold_unit }}"
    state: started
    enabled: true

- name: Upgrade one host at a time
  ansible.builtin.include_tasks: upgrade.yml
  loop: "{{ ansible_play_batch }}"
  loop_control:
    loop_var: leasehold_turn

- name: Wait until the cluster is ready
  ansible.builtin.command: "{{ leasehold_wait }}"
  changed_when: false

- name: Apply the configuration
  ansible.builtin.command:
    cmd: leasehold --data-dir {{ leasehold_data_dir }} apply - --keep-serving --json
    stdin: "{{ leasehold_config }}"
  register: leasehold_applied
  changed_when: leasehold_applied.rc == 0 and (leasehold_applied.stdout | from_json).changed
  run_once: true
  when: leasehold_config | length > 0
