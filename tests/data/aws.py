"""Runs moto on port 5000 with the resources of the AWS recipe, and a metadata service on port 80.

usage: aws.py ADDRESS POLICY

The paths below /test change the role, and say which directors have an address.
"""

import json
import logging
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

os.environ.update(AWS_EC2_METADATA_DISABLED="true", MOTO_EC2_LOAD_DEFAULT_AMIS="false", no_proxy="*")

import boto3
from moto import settings
from moto.server import ThreadedMotoServer

ADDRESS, POLICY = sys.argv[1], json.loads(sys.argv[2])
REGION, SUBNET = "eu-west-1", "192.168.1.0/24"


def client(service, key="unchecked", secret="unchecked"):
    url = f"http://{ADDRESS}:5000"
    return boto3.client(service, REGION, endpoint_url=url, aws_access_key_id=key, aws_secret_access_key=secret)


def policy(statements):
    # moto does not know the resources of EC2's actions.
    return json.dumps({"Version": "2012-10-17", "Statement": [{**each, "Resource": "*"} for each in statements]})


logging.getLogger("werkzeug").setLevel(logging.ERROR)
ThreadedMotoServer(ADDRESS, 5000, verbose=False).start()
iam = client("iam")
iam.create_user(UserName="test")
iam.put_user_policy(UserName="test", PolicyName="all", PolicyDocument=policy([{"Effect": "Allow", "Action": "*"}]))
key = iam.create_access_key(UserName="test")["AccessKey"]
role = iam.create_role(RoleName="director", AssumeRolePolicyDocument="{}")["Role"]
session = client("sts").assume_role(RoleArn=role["Arn"], RoleSessionName="director")["Credentials"]
session["Token"] = session["SessionToken"]
# From here on, moto checks signatures and policies.
settings.INITIAL_NO_AUTH_ACTION_COUNT = 0
iam, ec2 = (client(service, key["AccessKeyId"], key["SecretAccessKey"]) for service in ("iam", "ec2"))

vpc = ec2.create_vpc(CidrBlock="192.168.0.0/16")["Vpc"]["VpcId"]
subnet = ec2.create_subnet(VpcId=vpc, CidrBlock=SUBNET)["Subnet"]["SubnetId"]
interfaces = {}
for nth in (1, 2):
    created = ec2.create_network_interface(SubnetId=subnet, PrivateIpAddress=f"192.168.1.18{nth}")
    interfaces[f"ds{nth}"] = interface = created["NetworkInterface"]["NetworkInterfaceId"]
    ec2.modify_network_interface_attribute(NetworkInterfaceId=interface, SourceDestCheck={"Value": False})
allocation = ec2.allocate_address(Domain="vpc")["AllocationId"]
table = ec2.create_route_table(VpcId=vpc)["RouteTable"]["RouteTableId"]
ec2.create_route(RouteTableId=table, DestinationCidrBlock="203.0.113.10/32", NetworkInterfaceId=interface)


def private_addresses(interface):
    found = ec2.describe_network_interfaces(NetworkInterfaceIds=[interface])["NetworkInterfaces"][0]
    return [entry["PrivateIpAddress"] for entry in found["PrivateIpAddresses"]]


def has_address(interface, kind):
    if kind == "Private":
        # moto leaves a reassigned address on both interfaces.
        return "192.168.1.100" in private_addresses(interface)
    return interface in str(ec2.describe_addresses() if kind == "Elastic" else ec2.describe_route_tables())


def answer(path, interface):
    match path.split("/")[1:]:
        case ["test", "allow", kind]:
            statements = [each for each in POLICY["Statement"] if each["Sid"].startswith(kind)]
            iam.put_role_policy(RoleName="director", PolicyName="recipe", PolicyDocument=policy(statements))
        case ["test", "spoil", "key"]:
            session["SecretAccessKey"] = "wrong"
        case ["test", "owners", kind]:
            return " ".join(name for name, interface in interfaces.items() if has_address(interface, kind))
        case [*_, "region"]:
            return REGION
        case [*_, "security-credentials", ""]:
            return "director"
        case [*_, "security-credentials", "director"]:
            return json.dumps(session, default=str)
        case [*_, "interface-id"]:
            return interface
        case [*_, "subnet-ipv4-cidr-block"]:
            return SUBNET
        case [*_, "local-ipv4s"]:
            return "\n".join(private_addresses(interface))
    return "ok"


class Metadata(BaseHTTPRequestHandler):
    def do_GET(self):
        body = answer(self.path, interfaces.get("ds" + self.client_address[0].split(".")[-1]))
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(body.encode())

    do_PUT = do_GET


server = ThreadingHTTPServer((ADDRESS, 80), Metadata)
print("ready", allocation, table, flush=True)
server.serve_forever()
