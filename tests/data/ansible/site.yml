---
- hosts: leasehold
  gather_facts: false
  roles:
    - role: leasehold
      vars:
        leasehold_config: |
          [instance.VI_1]
          virtual_router_id = 88
          interface = "eth0"
          priority = 100
          virtual_ipaddress = ["192.168.1.100/24"]
          director.ds1.priority = 150
          {{ lookup('ansible.builtin.env', 'MORE_CONFIG') }}
