---
- name: Install the deb
  ansible.builtin.apt:
    deb: "{{ leasehold_copy }}"
  when: leasehold_format == 'deb'

# The package needs no other package, so this works with dnf, yum and zypper alike.
- name: Install the RPM
  ansible.builtin.command: rpm --upgrade {{ leasehold_copy }}
  changed_when: true
  when: leasehold_format == 'rpm'
