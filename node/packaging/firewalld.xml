<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Leasehold</short>
  <description>Raft and lease renewals between the members of a Leasehold cluster, and VRRP adverts.</description>
  <port protocol="tcp" port="7400"/>
  <port protocol="udp" port="7400"/>
  <protocol value="vrrp"/>
</service>
