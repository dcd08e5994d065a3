# Written by kubectl gatepass, which replaces any change.
#
# A fish that `lend` or `sudo` has started reads this file after the user's own. It undoes what they
# did to the variables that hold the scoped access.

for name in (string split ' ' $KUBECTL_GATEPASS_SHELL_VARIABLES)
    set -l scoped KUBECTL_GATEPASS_SHELL_$name
    set -gx $name "$$scoped"
end

function _gatepass_warn --on-variable KUBECONFIG
    # A local value is for one command, as in `KUBECONFIG=other kubectl get pods`.
    if set -ql KUBECONFIG
        return
    end

    if test "$KUBECONFIG" = "$KUBECTL_GATEPASS_SHELL_KUBECONFIG"
        set -eg _gatepass_has_warned
    else if not set -q _gatepass_has_warned
        set -g _gatepass_has_warned
        printf '%s\n' $KUBECTL_GATEPASS_SHELL_WARNING >&2
    end
end
