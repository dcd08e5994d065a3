#!/usr/bin/env python3
"""A second, independent OpenID Provider on loopback: PyPI `nanoidp`. It behaves differently from oidc-provider: a refreshed ID token
carries no nonce, ID tokens have no name claim except `sub`, groups require a `claims` parameter, there is no consent page, and refresh tokens are
rotating JWTs that are all revoked when one is reused.

  second-idp.py DIR      DIR holds tls.crt and tls.key; configuration and keys are written below it

Prints one JSON line when ready: {"issuer":…,"pid":…}.
"""

import json
import os
import secrets
import socket
import ssl
import sys

from nanoidp.app import create_app
from werkzeug.serving import WSGIRequestHandler, make_server

pki_dir = os.path.abspath(sys.argv[1])
config_dir = os.path.join(pki_dir, "nanoidp")
os.makedirs(config_dir, mode=0o700, exist_ok=True)
listener = socket.create_server(("127.0.0.1", 0))
port = listener.getsockname()[1]
issuer = f"https://localhost:{port}"


def write_config(name: str, value: dict) -> None:
    with open(os.path.join(config_dir, name), "w") as file:
        json.dump(value, file)  # JSON is YAML


write_config(
    "settings.yaml",
    {
        "config_version": 1,
        "security_profile": "oauth21",  # PKCE S256 and rotation are required
        "server": {"host": "127.0.0.1", "port": port},
        "jwt": {"keys_dir": os.path.join(config_dir, "keys")},
        "session": {"enforce_password_check": True, "require_ui_login": False, "secret_key": secrets.token_hex(24)},
        "logging": {"verbose_logging": False, "level": "WARNING"},
        "oauth": {
            "issuer": issuer,
            "audience": "another-app",  # for access tokens only; an ID token's audience is the client ID
            "token_expiry_minutes": 10,
            "refresh_token_rotation": True,
            "require_pkce": True,
            "scopes_supported": ["openid", "profile", "email", "groups", "offline_access"],
            "clients": [
                {
                    "client_id": "gatepass",
                    "token_endpoint_auth_method": "none",
                    "redirect_uris": ["http://127.0.0.1/callback"],
                }
            ],
        },
    },
)
write_config(
    "users.yaml",
    {
        "config_version": 1,
        "users": {
            name: {"password": f"{name}-pw", "email": f"{name}@example.test", "groups": groups, "roles": ["USER"]}
            for name, groups in (("alice", ["dev", "ops"]), ("bob", ["dev"]))
        },
    },
)


class QuietHandler(WSGIRequestHandler):
    """Disables the access log, because query strings contain `state` and `nonce`."""

    def log_request(self, *_: object) -> None:
        pass


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(os.path.join(pki_dir, "tls.crt"), os.path.join(pki_dir, "tls.key"))
server = make_server(
    "127.0.0.1",
    port,
    create_app(config_dir=config_dir),
    threaded=True,
    ssl_context=tls,
    request_handler=QuietHandler,
    fd=listener.fileno(),
)
print(json.dumps({"issuer": issuer, "pid": os.getpid()}), flush=True)
server.serve_forever()
