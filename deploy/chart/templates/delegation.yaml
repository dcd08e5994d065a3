{{- if and (not .Values.apiServer) (semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version) }}
{{- $name := printf "%s-lent" (include "gatepass.global" . | replace ":" ".") }}
# Defense in depth behind the gateway: rejects writes with a credential from `kubectl gatepass lend`. Admission control does not see reads.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
spec:
  # An error here must not block writes for all users.
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
    - apiGroups: ["*"]
      apiVersions: ["*"]
      operations: ["*"]
      resources: ["*/*"]
  validations:
  - expression: "!has(request.userInfo.extra) || !('gatepass.dev/lent' in request.userInfo.extra)"
    message: "Gatepass: this access was lent for reading only (`kubectl gatepass lend`); use your own credentials to make changes"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
