"""A mock identity provider that introspects tokens, and the verifier with which nodes ask it."""

import json
import threading
import time
import urllib.request
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

RECHECK_S = 2


class Verifier:
    def __init__(self, url):
        self.url = url

    def verify(self, token):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(self.url, token.encode(), timeout=2) as reply:
            identity = json.load(reply)
        return identity and identity | {"expires": time.time() + RECHECK_S}


class Provider(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Introspection)
        self.identities = {}
        self.is_down = False

    def issue(self, *scopes, **more):
        name = f"user{time.monotonic_ns()}"
        token = f"eyJhbGciOiJub25lIn0.{name}.c2lnbmF0dXJl"
        self.identities[token] = {"id": name, "scopes": scopes, **more}
        return token

    def auth_file_text(self):
        return (
            '[peer]\nsecret_file = "peer.secret"\n'
            f'[verifier]\nclass = "{__name__}:Verifier"\n'
            f'[verifier.options]\nurl = "http://127.0.0.1:{self.server_port}/"\n'
        )


class _Introspection(BaseHTTPRequestHandler):
    def do_POST(self):
        token = self.rfile.read(int(self.headers["content-length"])).decode()
        self.send_response(503 if self.server.is_down else 200)
        self.end_headers()
        self.wfile.write(json.dumps(self.server.identities.get(token)).encode())

    def log_message(self, *_):
        pass


@contextmanager
def running_provider():
    with Provider() as provider:
        threading.Thread(target=provider.serve_forever).start()
        try:
            yield provider
        finally:
            provider.shutdown()
