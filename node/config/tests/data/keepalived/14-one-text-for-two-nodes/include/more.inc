vrrp_instance INCLUDED {
    interface eth0
    virtual_router_id 77
    virtual_ipaddress { 10.77.0.1/24 }
}
