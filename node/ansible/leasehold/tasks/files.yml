---
- name: Create the directory
  ansible.builtin.file:
    path: "{{ leasehold_etc }}"
    state: directory
    mode: "0755"

- name: Write the directors' secret
  ansible.builtin.copy:
    content: "{{ leasehold_secret }}\n"
    dest: "{{ leasehold_etc }}/secret"
    mode: "0600"
  no_log: true
  when: not leasehold_is_witness

# Derived on a director, so that the directors' secret never reaches a witness.
- name: Derive the witnesses' secret
  ansible.builtin.command: leasehold secret witness
  delegate_to: "{{ leasehold_first_director }}"
  register: leasehold_witness_secret
  changed_when: false
  check_mode: false
  # In check mode, a new director has neither the program nor the secret.
  failed_when: leasehold_witness_secret.rc != 0 and not ansible_check_mode
  no_log: true
  when: leasehold_is_witness

- name: Write the witnesses' secret
  ansible.builtin.copy:
    content: "{{ leasehold_witness_secret.stdout | default('') }}\n"
    dest: "{{ leasehold_etc }}/secret"
    mode: "0600"
  no_log: true
  when: leasehold_is_witness

- name: Read the cluster file
  ansible.builtin.slurp:
    src: "{{ leasehold_etc }}/cluster.toml"
  register: leasehold_old_file
  failed_when: false
  no_log: true

# A witness gets only this list. A director keeps the text above it until the cluster has accepted a change.
- name: List the members in the cluster file
  vars:
    leasehold_old_text: "{{ '' if leasehold_is_witness else leasehold_old_file.content | default('') | b64decode }}"
  ansible.builtin.copy:
    content: "{{ leasehold_old_text.rpartition('# Written by Ansible')[0] ~ leasehold_members_toml }}"
    dest: "{{ leasehold_etc }}/cluster.toml"
    mode: "{{ '0644' if leasehold_is_witness else '0600' }}"
    validate: sh -c 'sed -n "/^.cluster.directors/,\$p" "$0" | leasehold check -' %s
  when: leasehold_is_witness or not ansible_check_mode
