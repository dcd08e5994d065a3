#!/bin/sh
# browser.sh URL: the browser of `make playground` and `make cluster`. Chromium gets a separate
# profile and is told to trust the provider's key; other browsers show a warning.

# interactive.rs writes this file beside its copy of the script.
# shellcheck source=/dev/null
. "$0.env"

if [ -z "$DISPLAY$WAYLAND_DISPLAY" ]; then
  echo 'No display: alice logs in unattended.' >&2
  exec python3 "$UNATTENDED_BROWSER" --user alice --ca "$IDP_CA" "$1" >"$BROWSER_LOG" 2>&1
fi

for browser in chromium chromium-browser google-chrome; do
  if command -v "$browser" >/dev/null; then
    # Chromium runs as root only with its sandbox disabled.
    [ "$(id -u)" != 0 ] || set -- --no-sandbox "$1"
    exec "$browser" --user-data-dir="$BROWSER_PROFILE" --no-first-run \
      --ignore-certificate-errors-spki-list="$IDP_PIN" "$@" >"$BROWSER_LOG" 2>&1
  fi
done

exec xdg-open "$1" >"$BROWSER_LOG" 2>&1
