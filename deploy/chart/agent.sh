#!/bin/sh
# Keeps ssh-agent running with the PKCS#11 module in $MODULE. HSM sessions can drop, so the script makes a test signature every five
# seconds and restarts the agent on failure. It never exits, because a container restart would also take the gateway out of service.
# With the argument `probe`, it signs once, with the key whose fingerprint is $SIGNING_KEY or else the first P-256 key,
# or else the first P-384 key.
# With any other argument, it acts as ssh-add's askpass program and prints the PIN.
case ${1-} in
  '') ;;
  probe)
    # `ssh-add -l` (fingerprints) and `ssh-add -L` (public keys) list keys in the same order, so selecting a key needs no ssh-keygen.
    find_key() { ssh-add -l | grep -n -m 1 "^$1 ${SIGNING_KEY:-[^ ]*} .*(ECDSA)$"; }
    line=$(find_key 256 || find_key 384) ||
      { echo "ssh-agent has no P-256 or P-384 key${SIGNING_KEY:+ $SIGNING_KEY}. Check the PKCS#11 token and signer.agent.key." >&2; exit 1; }
    exec ssh-add -T /dev/stdin <<END
$(ssh-add -L | sed -n "${line%%:*}p")
END
    ;;
  *) exec cat /run/pin/pin ;;
esac

trap exit TERM
while :; do
  # Repeated wrong PINs lock the PKCS#11 token, so a PIN that has never worked in this pod is tried only once.
  pin=$(sha256sum </run/pin/pin)
  if [ "$pin" != "$(cat /tmp/tried 2>/dev/null)" ] || [ "$pin" = "$(cat /tmp/worked 2>/dev/null)" ]; then
    echo "$pin" >/tmp/tried
    rm -f "$SSH_AUTH_SOCK"
    ssh-agent -D -a "$SSH_AUTH_SOCK" -P "$(realpath "$MODULE")" >/dev/null & agent=$!
    until [ -S "$SSH_AUTH_SOCK" ]; do sleep 1; done
    if SSH_ASKPASS=$0 SSH_ASKPASS_REQUIRE=force timeout 60 ssh-add -s "$MODULE"; then
      echo "$pin" >/tmp/worked
      while timeout 20 "$0" probe; do sleep 5; done
    fi
    kill -KILL "$agent"
  else
    echo "Failed to unlock the PKCS#11 token. Check the module, the token and the PIN, then delete this pod." >&2
  fi
  sleep 5
done
