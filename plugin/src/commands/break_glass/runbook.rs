//! The printable runbook: what to do in an emergency, and where to find everything.

use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::request::format_time;
use gatepass_client::text::escape::Escaped;
use time::OffsetDateTime;

/// Renders the runbook as 80-column plain text. It fits on one page even with fifteen holders.
pub(super) fn render(kit: &Kit, now: OffsetDateTime) -> String {
    let payload = kit.payload();
    let holders = payload.holders.iter();
    let holders: String = holders
        .map(|holder| {
            // Long names are truncated to fit the column. The first 38 characters are enough to
            // identify a holder.
            format!(
                "  {:<38.38} __________________ ____________________\n",
                holder.name.as_str()
            )
        })
        .collect();

    let words = kit.words().to_string();
    let words: Vec<_> = words.split(' ').collect();
    let divider = "=".repeat(78);
    let fingerprint = fingerprint(kit);

    format!(
        "{divider}\nBREAK GLASS: {cluster}\n\
         Use this when normal login is down and you need access to the cluster.\n\
         {divider}\n\n{threshold} of these {holder_count} holders must approve, and the server \
         below must be up:\n\n\x20 name                                   phone              share \
         file\n{holders}\nIF YOU NEED ACCESS\n\
         1. Call {threshold} of the holders, or one fewer if you are a holder yourself.\n\
         2. Run this with your own reason. If your name in this list differs from\n\x20  your OS \
         account name, add --as NAME:\n\x20  $ kubectl gatepass break-glass open --reason \"YOUR \
         REASON\"\n{selection}\n\
         3. The command prompts for share files: yours and those of holders who are with\n\x20  \
         you. Enter each path and its key or passphrase, then an empty line.\n\
         4. If more holders are needed, the command prints a REQUEST. Paste it into a\n\x20  chat, \
         from BEGIN to END. It is not secret. Read the six words below it to\n\x20  the other \
         holders BY VOICE, and paste their responses into your terminal.\n\
         5. Use kubectl as instructed, for up to an hour. When you are done:\n\x20  $ kubectl \
         gatepass break-glass close\n\n\
         IF YOU HOLD A SHARE AND ARE ASKED TO APPROVE\n\
         1. If you do not recognize the voice, call back on a number that you know.\n\
         2. Run this and paste the REQUEST (the first time, add --share YOUR-FILE):\n\x20  $ \
         kubectl gatepass break-glass approve\n\n\
         3. Check the requester and the reason. Type the six words that you HEAR.\n\
         4. Decrypt your share file with your passphrase or key file.\n\
         5. Send back the printed message. Keep the command running until it exits,\n\x20  and \
         paste the reply if it waits for one.\n\n\
         AFTERWARDS, to see who signed:\n\x20  $ kubectl gatepass break-glass report\n\n\
         Location of kubectl-gatepass, the kit and the kubeconfig: ____________________\n\
         Server       {server}\nKit hash     {first_words}\n\x20            {last_words}\n\
         SHA-256      {fingerprint_start}\n\x20            {fingerprint_end}\n\
         Printed      {printed_at} UTC\n\
         {divider}\n",
        cluster = Escaped(&payload.cluster),
        threshold = kit.threshold(),
        holder_count = payload.holders.len(),
        selection = if payload.fleet {
            "   Add --contexts A,B or -l SELECTOR or --all-contexts to select clusters."
        } else {
            ""
        },
        server = Escaped(
            kit.server()
                .map_or("the gateway of each cluster", |server| &server.url)
        ),
        first_words = words[..6].join(" "),
        last_words = words[6..].join(" "),
        fingerprint_start = &fingerprint[..32],
        fingerprint_end = &fingerprint[32..],
        printed_at = format_time(now),
    )
}

/// In the form of `openssl x509 -fingerprint -sha256`, but without colons.
pub(super) fn fingerprint(kit: &Kit) -> String {
    kit.fingerprint().to_string().to_uppercase()
}
