"""A mail relay and an HTTPS server that print each message on one line.

Usage: alert_servers.py CERTIFICATE KEY. Port 25 is plain. Port 587 needs STARTTLS and a login, and
port 465 TLS and a login. The relay does not know left@, and defers busy@ once. Port 8080 is plain
HTTP, and a path that ends in /slow gets its reply after 8 s.
"""

import email
import email.policy
import http.server
import json
import os
import ssl
import sys
import threading
import time

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(*sys.argv[1:])


def show(line):
    os.write(1, " ".join(line.split()).encode() + b"\n")


class Relay:
    deferred = ["busy@example.org"]

    async def handle_RCPT(self, server, session, envelope, address, options):
        if address == "left@example.org":
            return "550 5.1.1 User unknown"
        if address in self.deferred:
            self.deferred.remove(address)
            return "450 4.2.0 Greylisted"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        show(f"from {session.host_name} {envelope.mail_from} to {' '.join(envelope.rcpt_tos)}")
        show(f"mail {mail['subject']} | {mail.get_content()}")
        return "250 OK"


def log_in(server, session, envelope, mechanism, given):
    return AuthResult(success=tuple(given) == (b"leasehold", b"hunter2"), handled=False)


class Posts(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        kind = self.path.split("/")[1]
        if kind == "services":
            assert self.headers["content-type"] == "application/json"
            show(f"slack {json.loads(body)['text']}")
        elif kind == "webhook":
            show("webhook {kind} {state}".format(**json.loads(body)))
        else:
            show(f"ntfy {self.headers['x-priority']} {self.headers['x-title']} | {body}")
        time.sleep(8 if self.path.endswith("/slow") else 0)
        self.send_response(200)
        self.end_headers()

    def log_message(self, *arguments):
        pass


login = {"authenticator": log_in, "auth_required": True}
for port, options in [
    (25, {}),
    (587, {"tls_context": tls, "require_starttls": True, **login}),
    (465, {"ssl_context": tls, "auth_require_tls": False, **login}),
]:
    Controller(Relay(), "0.0.0.0", port, server_hostname="relay", ready_timeout=60, **options).start()
http.server.ThreadingHTTPServer.request_queue_size = 64
web = http.server.ThreadingHTTPServer(("", 443), Posts)
web.socket = tls.wrap_socket(web.socket, server_side=True, do_handshake_on_connect=False)
threading.Thread(target=http.server.ThreadingHTTPServer(("", 8080), Posts).serve_forever).start()
show("listening")
web.serve_forever()
