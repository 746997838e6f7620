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
  register: leasehold_witness_secret_file
  no_log: true
  when: leasehold_is_witness

- name: Read the cluster file
  ansible.builtin.slurp:
    src: "{{ leasehold_etc }}/cluster.toml"
  register: leasehold_old_file
  failed_when: false
  no_log: true

# This is all that a witness gets. A director gets the rest once the cluster has accepted it.
- name: List the members in the cluster file
  ansible.builtin.copy:
    content: "{{ leasehold_members_toml }}"
    dest: "{{ leasehold_etc }}/cluster.toml"
    mode: "0644"
    validate: sh -c 'leasehold check - <"$0"' %s
  register: leasehold_members_file
  when: >-
    leasehold_is_witness or not (ansible_check_mode
    or (leasehold_old_file.content | default('') | b64decode).endswith(leasehold_members_toml))
