---
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ leasehold_package }}"
    dest: "{{ leasehold_copy }}"
    mode: "0644"
  diff: false
  register: leasehold_copied

- name: Compare the installed version with the package
  ansible.builtin.shell: |
    if [ ! -e /usr/bin/leasehold ]; then echo none
    elif {{ leasehold_copy_is_installed[leasehold_format] }}; then echo same
    else echo other
    fi
  register: leasehold_version
  changed_when: leasehold_version.stdout != 'same'
  check_mode: false

- name: Install the package on new hosts
  ansible.builtin.import_tasks: install.yml
  when: leasehold_version.stdout == 'none' and not ansible_check_mode

- name: Write the secret and the list of members
  ansible.builtin.import_tasks: files.yml

- name: Start the daemon
  ansible.builtin.systemd:
    name: "{{ leasehold_unit }}"
    state: started
    enabled: true
  register: leasehold_started
  when: leasehold_version.stdout != 'none' or not ansible_check_mode

# A witness's unit reads its files only when it starts.
- name: Decide whether the daemon must restart
  ansible.builtin.set_fact:
    leasehold_restarts: >-
      {{ leasehold_version.stdout == 'other'
         or (leasehold_is_witness and leasehold_started.status.ActiveState | default('') == 'active'
             and (leasehold_members_file is changed or leasehold_witness_secret_file is changed)) }}

- name: Upgrade or restart one host at a time
  ansible.builtin.include_tasks: restart.yml
  loop: "{{ ansible_play_batch }}"
  loop_control:
    loop_var: leasehold_turn
  when: hostvars[leasehold_turn].leasehold_restarts and not ansible_check_mode

- name: Change the configuration
  ansible.builtin.import_tasks: apply.yml
  any_errors_fatal: true
  when:
    - inventory_hostname == leasehold_first_director
    - leasehold_cluster_toml != leasehold_members_toml
    # Only a running daemon of the right version can judge the change.
    - not (ansible_check_mode and [leasehold_copied, leasehold_version, leasehold_started] | select('changed') | list)

# The configuration can contain passwords.
- name: Write the directors' cluster file
  ansible.builtin.copy:
    content: "{{ leasehold_cluster_toml }}"
    dest: "{{ leasehold_etc }}/cluster.toml"
    mode: "0600"
  when: not leasehold_is_witness

- name: Wait until the cluster is ready
  ansible.builtin.command: "{{ leasehold_wait }}"
  changed_when: false
  when: not ansible_check_mode
