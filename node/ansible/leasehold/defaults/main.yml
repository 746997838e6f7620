---
# Required: leasehold_package, the path of the .deb or .rpm on the controller, and leasehold_secret, at
# least 32 random characters.

# Set these two in the inventory, where other hosts can read them:
#   leasehold_role     director (the default) or witness
#   leasehold_address  HOST or HOST:PORT; the default is ansible_host

# The inventory hosts that form the cluster. --limit must not shorten this list.
leasehold_members: "{{ groups['leasehold'] }}"
# Names the files and the unit of a witness.
leasehold_cluster: default
# The configuration, as TOML. If it is empty, the role leaves the configuration alone.
leasehold_config: ""
# A profile, a ttl such as 750ms, or auto. If it is empty, the role leaves the timing alone.
leasehold_timing: ""
# auto, fixed or dynamic. If it is empty, the role leaves the quorum alone.
leasehold_quorum: ""
# For a pair, the keys of [cluster.arbiter]. The role does not install the files that they name.
leasehold_arbiter: {}
# Whether a restart needs the consent of `leasehold ok-to-stop`. A sole director never gets it, nor does
# the holder of an instance with follow_role.
leasehold_require_ok_to_stop: "{{ leasehold_directors | length > 1 }}"
leasehold_wait_timeout: 2m
