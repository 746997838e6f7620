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
  delegate_to: "{{ leasehold_directors | first }}"
  register: leasehold_witness_secret
  changed_when: false
  no_log: true
  when: leasehold_is_witness

- name: Write the witnesses' secret
  ansible.builtin.copy:
    content: "{{ leasehold_witness_secret.stdout }}\n"
    dest: "{{ leasehold_etc }}/secret"
    mode: "0600"
  no_log: true
  when: leasehold_is_witness

- name: Write the cluster file
  ansible.builtin.template:
    src: cluster.toml.j2
    dest: "{{ leasehold_etc }}/cluster.toml"
    mode: "0644"
