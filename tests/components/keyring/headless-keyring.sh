#!/usr/bin/env bash
# Run CMD with a private, real Secret Service (gnome-keyring): unattended, as any user, without a display.
#   headless-keyring.sh [MODE] [--] CMD [ARGS...]
# MODE  --unlocked (default)  login collection exists and is unlocked
#       --locked              login collection exists, has one item (service=gatepass username=seed), is locked
#       --no-password         the default collection has no password, so it is a text file
#       --no-login            daemon runs, but fresh user: no login collection, alias "default" is "/"
#       --no-service          bus runs, nothing owns or can activate org.freedesktop.secrets
#       --no-bus              no bus: DBUS_SESSION_BUS_ADDRESS unset, XDG_RUNTIME_DIR empty
#       --denied              daemon runs unlocked, and the bus denies all access to it
# CMD finds the daemon's pid in the file $KEYRING_PID_FILE. A daemon that exits is restarted, unlocked if it was before.
# The restart waits while the file $XDG_RUNTIME_DIR/keyring-outage exists.
# Packages (Debian 12): apt-get install -y --no-install-recommends gnome-keyring dbus dbus-bin libsecret-tools keyutils
# The caller's keyring is not affected: the script creates its own XDG_DATA_HOME, XDG_RUNTIME_DIR and bus in a temporary directory, and
# kills only the processes that it started.
set -euo pipefail
PW=${KEYRING_PASSWORD:-ci-password}; MODE=unlocked
while [ $# -gt 0 ]; do case $1 in
  --unlocked|--locked|--no-password|--no-login|--no-service|--no-bus|--denied) MODE=${1#--};;
  --) shift; break;; *) break;; esac; shift; done

# Fail at once if a program is missing or may not run, as in a container without CAP_IPC_LOCK.
[ "$MODE" = no-bus ] || { hash dbus-daemon dbus-send && gnome-keyring-daemon --version >/dev/null; } || exit 99

T=$(mktemp -d "${TMPDIR:-/tmp}/hk.XXXXXX"); chmod 700 "$T"; mkdir -m 700 "$T/run" "$T/data"
export XDG_RUNTIME_DIR=$T/run XDG_DATA_HOME=$T/data KEYRING_PID_FILE=$T/gkd.pid
unset DISPLAY WAYLAND_DISPLAY GNOME_KEYRING_CONTROL DBUS_SESSION_BUS_ADDRESS
PIDS=()
# shellcheck disable=SC2329 # the trap calls it
cleanup() {
  touch "$T/stop"
  if [ -s "$T/gkd.pid" ]; then g=$(cat "$T/gkd.pid"); kill -CONT "$g" 2>/dev/null || :; kill "$g" 2>/dev/null || :; fi
  for p in ${PIDS[@]+"${PIDS[@]}"}; do kill "$p" 2>/dev/null || :; done
  wait 2>/dev/null || :; rm -rf "$T"; }
trap cleanup EXIT; trap 'exit 143' TERM INT

# As in a sandbox: the service is running, but the bus denies all messages to it.
deny() {
  sed -i 's|<allow own="\*"/>|&<deny send_destination="org.freedesktop.secrets"/>|' "$T/bus.conf"
  dbus-send --session --print-reply --dest=org.freedesktop.DBus / org.freedesktop.DBus.ReloadConfig >/dev/null; }

if [ "$MODE" != no-bus ]; then
  # Use an empty <servicedir>, so that D-Bus cannot activate a second, locked daemon or gcr-prompter.
  mkdir "$T/run/services"
  cat > "$T/bus.conf" <<X
<!DOCTYPE busconfig PUBLIC "-//freedesktop//DTD D-Bus Bus Configuration 1.0//EN" "http://www.freedesktop.org/standards/dbus/1.0/busconfig.dtd">
<busconfig><type>session</type><listen>unix:path=$T/run/bus</listen><auth>EXTERNAL</auth><servicedir>$T/run/services</servicedir>
<policy context="default"><allow send_destination="*" eavesdrop="true"/><allow eavesdrop="true"/><allow own="*"/></policy></busconfig>
X
  dbus-daemon --config-file="$T/bus.conf" --nofork --nopidfile 2>"$T/bus.log" & PIDS+=($!)
  export DBUS_SESSION_BUS_ADDRESS=unix:path=$T/run/bus
  # The socket exists before the bus listens on it, and gnome-keyring tries to connect only once.
  for _ in $(seq 250); do
    dbus-send --session --print-reply --dest=org.freedesktop.DBus / org.freedesktop.DBus.GetId >/dev/null 2>&1 && break; sleep 0.02; done
fi

ss() { local m=$1; shift; dbus-send --session --print-reply --reply-timeout=2000 --dest=org.freedesktop.secrets /org/freedesktop/secrets "org.freedesktop.Secret.Service.$m" "$@"; }
daemon() { # $1: unlock|start. Restarts the daemon when it exits, because gnome-keyring 42.1 to 50 can crash under concurrent clients.
  ulimit -c 0 # a core dump would land in the working directory
  while [ ! -e "$T/stop" ]; do
    if [ "$1" = unlock ]; then
      gnome-keyring-daemon --foreground --unlock --components=secrets >>"$T/gkd.log" 2>&1 < <(printf %s "$PW") &
    else gnome-keyring-daemon --foreground --start --components=secrets >>"$T/gkd.log" 2>&1 </dev/null & fi
    echo $! > "$T/gkd.pid"; status=0; wait $! || status=$?
    # SIGTRAP, SIGABRT, SIGBUS and SIGSEGV. tests/run recognizes this line.
    case $status in 133|134|135|139) echo "headless-keyring: gnome-keyring-daemon crashed" >&2;; esac
    [ -e "$T/stop" ] || { echo "headless-keyring: gnome-keyring-daemon died, restarting" >&2; sleep 0.1; }
    while [ -e "$T/run/keyring-outage" ]; do : >"$T/gkd.pid"; sleep 0.1; done
  done; }
up() { daemon "$1" & PIDS+=($!)
  # On a busy machine the daemon responds before it is unlocked. Rarely it never unlocks, and is then restarted.
  for n in $(seq 600); do
    ss ReadAlias string:default >"$T/alias" 2>/dev/null && { [ "$1" = start ] || grep -q collection/login "$T/alias"; } && break
    [ $((n % 200)) != 0 ] || kill "$(cat "$T/gkd.pid")" 2>/dev/null || :
    sleep 0.02
  done
  [ "$1" = start ] || grep -q collection/login "$T/alias" ||
    { cat "$T/gkd.log" >&2; echo "headless-keyring: gnome-keyring-daemon did not unlock the keyring; its log is above" >&2; exit 99; }; }
seed() { printf '%s' "${SEED_SECRET:-seed}" | secret-tool store --label=seed service gatepass username seed; }

case $MODE in
  unlocked) up unlock;;
  locked)   up unlock; seed; ss Lock array:objpath:/org/freedesktop/secrets/collection/login >/dev/null;;
  no-password)
    mkdir "$T/data/keyrings"; printf Default >"$T/data/keyrings/default"
    printf '%s\n' '[keyring]' display-name=Default >"$T/data/keyrings/Default.keyring"; up start;;
  no-login) up start;;
  denied)   up unlock; deny;;
esac
# Run CMD in the background, so that a signal triggers the cleanup immediately. Bash defers traps while a child is in the foreground.
exec 3<&0
"$@" <&3 & PIDS+=($!)
rc=0; wait $! || rc=$?
exit $rc
