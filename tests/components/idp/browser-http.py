#!/usr/bin/env python3
"""A minimal stand-in for a browser: opens URL, fills in login and consent forms, follows redirects, and delivers the
loopback redirect to its listener. Standard library only; talks to URL's host, loopback and example.com only.

  browser-http.py [--user alice] [--password alice-pw] [--ca ca.crt] [--deny] URL

Exit 0 when the last page is a success; prints one JSON line: {"steps":[…],"final":…,"status":…,"ms":…}.
Environment defaults: IDP_USER, IDP_PASSWORD, IDP_CA, IDP_COOKIES, IDP_TOTP_SECRET.
"""

from __future__ import annotations

import argparse
import hmac
import html.parser
import http.client
import http.cookiejar
import json
import os
import re
import ssl
import sys
import time
import urllib.error
import urllib.parse
import urllib.request

parser = argparse.ArgumentParser()
parser.add_argument("--user", default=os.environ.get("IDP_USER", "alice"))
parser.add_argument("--password", default=os.environ.get("IDP_PASSWORD"))
parser.add_argument("--ca", default=os.environ.get("IDP_CA"))
parser.add_argument("--cookies", default=os.environ.get("IDP_COOKIES"), help="a file that keeps cookies between runs")
parser.add_argument("--totp-secret", default=os.environ.get("IDP_TOTP_SECRET"))
parser.add_argument("--deny", action="store_true", help="press the deny/abort button on the consent page")
parser.add_argument("--no-deliver", action="store_true", help="print the loopback redirect instead of requesting it")
parser.add_argument("--max", type=int, default=25)
parser.add_argument("url")
args = parser.parse_args()
password = args.password or f"{args.user}-pw"


class FormParser(html.parser.HTMLParser):
    """Forms with their fields and submit buttons; honours form= on buttons outside of the form."""

    def __init__(self) -> None:
        super().__init__()
        self.forms, self.current_form, self.detached_buttons = [], None, []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        attributes = dict(attrs)
        if tag == "form":
            self.current_form = {
                "id": attributes.get("id"),
                "action": attributes.get("action", ""),
                "method": attributes.get("method", "get").lower(),
                "fields": [],
                "buttons": [],
            }
            self.forms.append(self.current_form)
        elif tag == "button" or (tag == "input" and attributes.get("type") == "submit"):
            button = {
                "name": attributes.get("name"),
                "value": attributes.get("value", ""),
                "id": attributes.get("id"),
                "form": attributes.get("form"),
            }
            if button["form"]:
                self.detached_buttons.append(button)
            elif self.current_form is not None:
                self.current_form["buttons"].append(button)
        elif tag in ("input", "select", "textarea") and self.current_form is not None and attributes.get("name"):
            if attributes.get("type") in ("checkbox", "radio") and "checked" not in attributes:
                return
            self.current_form["fields"].append(
                [attributes["name"], attributes.get("value", ""), attributes.get("type", "text")]
            )

    def handle_endtag(self, tag: str) -> None:
        if tag == "form":
            self.current_form = None

    def resolve_forms(self) -> list[dict]:
        for button in self.detached_buttons:
            for form in self.forms:
                if form["id"] == button["form"]:
                    form["buttons"].append(button)
        return self.forms


class NoRedirect(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, *_args: object) -> None:
        return None


ctx = ssl.create_default_context(cafile=args.ca)
jar = http.cookiejar.LWPCookieJar(args.cookies)
if args.cookies and os.path.exists(args.cookies):
    jar.load(ignore_discard=True)
opener = urllib.request.build_opener(
    urllib.request.ProxyHandler({}),
    NoRedirect,
    urllib.request.HTTPSHandler(context=ctx),
    urllib.request.HTTPCookieProcessor(jar),
)
ALLOWED_HOSTS = re.compile(r"^(localhost|127\.\d+\.\d+\.\d+|\[?::1\]?|.+\.example\.com)$")
idp_origin = urllib.parse.urlsplit(args.url)[:2]
steps, start_time = [], time.monotonic()


def is_deny_button(button: dict) -> bool:
    label = " ".join(str(button.get(key) or "") for key in ("id", "name", "value")).lower()
    return any(word in label for word in ("abort", "deny", "reject", "cancel", "logout"))


def fetch(url: str, data: bytes | None = None, referer: str | None = None) -> tuple[int, http.client.HTTPMessage, str]:
    if urllib.parse.urlsplit(url)[:2] != idp_origin and not ALLOWED_HOSTS.match(
        urllib.parse.urlsplit(url).hostname or ""
    ):
        sys.exit(f"refusing to open {url}: its host is not the IdP, loopback or under example.com")
    request = urllib.request.Request(
        url, data=data, headers={"accept": "text/html", **({"referer": referer} if referer else {})}
    )
    try:
        response = opener.open(request, timeout=30)
    except urllib.error.HTTPError as error:
        response = error
    if args.cookies:
        jar.save(ignore_discard=True)
    return response.status, response.headers, response.read().decode("utf-8", "replace")


def one_time_code(secret: str) -> str:
    """The current code of an authenticator app (RFC 6238)."""
    digest = hmac.digest(secret.encode(), (int(time.time()) // 30).to_bytes(8, "big"), "sha1")
    offset = digest[-1] & 0xF
    number = int.from_bytes(digest[offset : offset + 4], "big") & 0x7FFFFFFF
    return f"{number % 1_000_000:06}"


def finish(code: int, **result: object) -> None:
    print(json.dumps({"steps": steps, "ms": round((time.monotonic() - start_time) * 1000), **result}))
    sys.exit(code)


url, data, login_attempts, page_url = args.url, None, 0, None
for _ in range(args.max):
    parts = urllib.parse.urlsplit(url)
    if (
        parts[:2] != idp_origin and not login_attempts and page_url is None and not steps[1:]
    ):  # URL was the plugin's listener, which redirected to the IdP
        idp_origin = parts[:2]
    if parts[:2] != idp_origin:  # the IdP redirected to the plugin's loopback listener
        if args.no_deliver:
            finish(0, final=url, status=None)
        status, _headers, text = fetch(url, data, page_url)
        # Omit the query, because it contains the authorization code and this output is logged.
        finish(
            0 if status < 400 and "error=" not in (parts.query or "") else 1,
            final=url.split("?")[0],
            status=status,
            body=text[:200],
        )
    status, headers, text = fetch(url, data, page_url)
    steps.append([("POST " if data is not None else "GET ") + parts.path, status])
    data = None
    if status in (301, 302, 303, 307, 308):
        url = urllib.parse.urljoin(url, headers["location"])
        continue
    page_url = url  # the Referer of the next requests, which some IdPs check
    form_parser = FormParser()
    form_parser.feed(text)
    forms = [form for form in form_parser.resolve_forms() if form["fields"] or form["buttons"]]
    if args.deny:
        forms = sorted(
            forms,
            key=lambda form: not (
                "abort" in form["action"] or any(is_deny_button(button) for button in form["buttons"])
            ),
        )
    if status >= 500 or not forms:  # an error, or a last page (device flow, logout)
        finish(0 if status < 400 else 1, final=url, status=status, body=re.sub(r"\s+", " ", text)[:300])
    form = forms[0]
    names = [name for name, _value, field_type in form["fields"]]
    password_fields = [name for name, _value, field_type in form["fields"] if field_type == "password"]
    username_fields = [name for name in names if name.lower() in ("username", "user", "login", "email", "userid")]
    if password_fields or username_fields:
        login_attempts += 1
        if login_attempts > (2 if not password_fields else 3):
            finish(1, final=url, status=status, body="login refused")
    values = {name: value for name, value, _field_type in form["fields"]}
    if "otp" in values and not args.totp_secret:
        finish(1, final=url, status=status, body="a one-time code is required")
    fields = []
    for name, value, field_type in form["fields"]:
        if name == "otp":
            value = one_time_code(args.totp_secret)
        elif name == "totp":  # Keycloak offers to enroll a device
            value = one_time_code(values["totpSecret"])
        fields.append((name, password if name in password_fields else args.user if name in username_fields else value))
    buttons = [button for button in form["buttons"] if is_deny_button(button) == args.deny] or form["buttons"]
    if buttons and buttons[0]["name"]:
        fields.append((buttons[0]["name"], buttons[0]["value"]))
    url = urllib.parse.urljoin(url, form["action"] or url)
    body = urllib.parse.urlencode(fields)
    if form["method"] == "post":
        data = body.encode()
    else:
        url = url.split("?")[0] + "?" + body
finish(1, final=url, status=None, body="too many steps")
