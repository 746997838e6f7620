---
leasehold_is_witness: "{{ leasehold_role | default('director') == 'witness' }}"
leasehold_unit: "{{ 'leasehold-witness@' ~ leasehold_cluster if leasehold_is_witness else 'leasehold' }}"
leasehold_etc: "/etc/leasehold{{ '/' ~ leasehold_cluster if leasehold_is_witness else '' }}"
leasehold_data_dir: "/var/lib/leasehold{{ '-witness/' ~ leasehold_cluster if leasehold_is_witness else '' }}"
leasehold_wait: "leasehold --data-dir {{ leasehold_data_dir }} wait --timeout {{ leasehold_wait_timeout }}"
leasehold_deb: /var/cache/leasehold.deb
leasehold_directors: >-
  {{ leasehold_members | difference(leasehold_members | map('extract', hostvars)
     | selectattr('leasehold_role', 'defined') | selectattr('leasehold_role', 'eq', 'witness')
     | map(attribute='inventory_hostname') | list) }}
