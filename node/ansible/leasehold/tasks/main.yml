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

# A witness's unit reads its files only when it starts, which is when the daemon creates its socket.
- name: Look for files that the witness has not read
  ansible.builtin.command: >-
    find {{ leasehold_etc }}/secret {{ leasehold_etc }}/cluster.toml -newer {{ leasehold_data_dir }}/control.sock
  register: leasehold_unread
  changed_when: false
  failed_when: false
  when: leasehold_is_witness and leasehold_started is not changed

- name: Decide whether the daemon must restart
  ansible.builtin.set_fact:
    leasehold_restarts: "{{ leasehold_version.stdout == 'other' or leasehold_unread.stdout | default('') != '' }}"

# A refusal stops all restarts, but not the change of the configuration, which may be the repair.
- name: Ask whether the cluster can spare each host that must restart
  ansible.builtin.shell:
    cmd: "{{ leasehold_wait_until_spare }}"
    removes: "{{ leasehold_data_dir }}/node.json"
  register: leasehold_spare
  changed_when: false
  failed_when: false
  when: leasehold_restarts and not ansible_check_mode

- name: Upgrade or restart one host at a time
  ansible.builtin.include_tasks: restart.yml
  loop: "{{ ansible_play_batch }}"
  loop_control:
    loop_var: leasehold_turn
  when: hostvars[leasehold_turn].leasehold_restarts and not ansible_check_mode and not leasehold_refusals

- name: Change the configuration
  when: inventory_hostname == leasehold_first_director and leasehold_cluster_toml != leasehold_members_toml
  any_errors_fatal: true
  vars:
    leasehold_can_judge: >-
      {{ not (ansible_check_mode and [leasehold_copied, leasehold_version, leasehold_started] | select('changed') | list) }}
  block:
    - name: Judge and apply the configuration
      ansible.builtin.import_tasks: apply.yml
      when: leasehold_can_judge

    - name: Say what check mode leaves out
      ansible.builtin.debug:
        msg: The configuration was not checked, because the daemon of this package does not run yet.
      when: not leasehold_can_judge

# The configuration can contain passwords.
- name: Write the directors' cluster file
  ansible.builtin.copy:
    content: "{{ leasehold_cluster_toml }}"
    dest: "{{ leasehold_etc }}/cluster.toml"
    mode: "0600"
  when: not leasehold_is_witness

# Each director reads the arbiter from its own file, so `apply` does not change it.
- name: Make the directors read their arbiter
  ansible.builtin.command: leasehold reload
  changed_when: false
  when:
    - not leasehold_is_witness and not ansible_check_mode
    - leasehold_arbiter | length > 0 or '[cluster.arbiter]' in leasehold_old_file.content | default('') | b64decode

- name: Report the restarts that were refused
  ansible.builtin.fail:
    msg: >-
      {{ leasehold_refusals | join('; ') }}. No host was upgraded or restarted. Run the play again when
      that is repaired, or accept an outage with leasehold_require_ok_to_stop=false.
  when: leasehold_refusals | length > 0

- name: Wait until the cluster is ready
  ansible.builtin.command: "{{ leasehold_wait }}"
  changed_when: false
  when: not ansible_check_mode
