//! `kubectl --as`: a user impersonates another identity if the API server authorizes it.

use axum::Json;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse as _, Response};
use gatepass_core::flows::credential::GatewayCredential;
use gatepass_core::policy::request_info::RequestInfo;
use gatepass_transport::api_server::ApiServer;
use serde_json::{Value, json};

use super::access_review::{
    ACCESS_REVIEWS, SELF_ACCESS_REVIEWS, SELF_RULES_REVIEWS, create_review, forward_review,
    honors_constrained_verbs,
};
use super::headers::{self, GROUP, IMPERSONATE_PREFIX, UID, USER};
use super::rejection::Rejection;

const AUTHENTICATION_GROUP: &str = "authentication.k8s.io";

/// The identity that a client requests in its impersonation headers.
pub(super) struct Impersonation {
    pub(super) user: String,
    groups: Vec<String>,
    /// Empty if the request has no UID.
    uid: String,
}

impl Impersonation {
    /// Returns `None` if the request has no impersonation headers.
    pub(super) fn from_headers(headers: &HeaderMap) -> Result<Option<Self>, Rejection> {
        if !headers::has_impersonation(headers) {
            return Ok(None);
        }

        let supported = [USER, GROUP, UID];
        let is_unsupported = |name: &HeaderName| {
            name.as_str().starts_with(IMPERSONATE_PREFIX) && !supported.contains(name)
        };
        if headers.keys().any(is_unsupported) {
            return Err(Rejection::bad_request(
                "the gateway can impersonate only a user, a UID and groups; for other attributes, \
                 use the API server's own address",
            ));
        }

        let header_values = |name: HeaderName| -> Result<Vec<String>, Rejection> {
            let values = headers.get_all(name).iter();
            let decoded = values.map(|value| String::from_utf8(value.as_bytes().to_vec()));
            decoded
                .collect::<Result<_, _>>()
                .map_err(|_| Rejection::bad_request("an impersonation header is not valid UTF-8"))
        };
        let mut users = header_values(USER)?;
        let mut uids = header_values(UID)?;
        if users.len() != 1 || uids.len() > 1 {
            return Err(Rejection::bad_request(
                "impersonation requires exactly one user and at most one UID",
            ));
        }

        Ok(Some(Self {
            user: users.remove(0),
            groups: header_values(GROUP)?,
            uid: uids.pop().unwrap_or_default(),
        }))
    }

    /// Returns the namespace and name if the impersonated user is a service account. The API server
    /// treats an invalid account name as the name of an ordinary user.
    fn service_account(&self) -> Option<(&str, &str)> {
        let account = self.user.strip_prefix("system:serviceaccount:")?;
        let (namespace, name) = account.split_once(':')?;

        let is_valid_namespace = namespace.len() <= 63 && is_dns_label(namespace);
        let is_valid_name = name.len() <= 253 && name.split('.').all(is_dns_label);
        (is_valid_namespace && is_valid_name).then_some((namespace, name))
    }

    /// Whether the request is `kubectl auth can-i --as` for a service account.
    /// [`Impersonation::review_service_account`] handles such a request without impersonating the
    /// account. Rejects `can-i --list`, which cannot be answered that way.
    pub(super) fn is_service_account_review(
        &self,
        info: &RequestInfo<'_>,
    ) -> Result<bool, Rejection> {
        let is_service_account_post = self.service_account().is_some() && info.method == "POST";
        match info.path {
            SELF_RULES_REVIEWS if is_service_account_post => Err(Rejection::bad_request(
                "the gateway does not support `can-i --list` for service accounts; check a single \
                 permission, as in `kubectl auth can-i list pods`, or use the API server's own \
                 address",
            )),
            path => Ok(is_service_account_post && path == SELF_ACCESS_REVIEWS),
        }
    }

    /// Returns the impersonation headers for the request. kubectl runs API discovery before it
    /// checks a service account's permissions, so both are sent as the user.
    pub(super) fn identity(
        &self,
        credential: &GatewayCredential,
        info: &RequestInfo<'_>,
    ) -> Result<HeaderMap, Rejection> {
        let is_service_account_discovery = self.service_account().is_some() && info.is_discovery();
        if self.is_service_account_review(info)? || is_service_account_discovery {
            return headers::for_user(credential);
        }

        headers::for_impersonation(&self.user, &self.uid, &self.groups, credential)
    }

    /// Checks with the API server that the user may impersonate each name, either with the
    /// `impersonate` verb or with the constrained verbs of Kubernetes 1.36 (KEP-5284).
    pub(super) async fn authorize(
        &self,
        api_server: &ApiServer,
        credential: &GatewayCredential,
        request_info: &RequestInfo<'_>,
    ) -> Result<(), Rejection> {
        let identity = headers::for_user(credential)?;
        let first_denied = async |specs: Vec<Value>| {
            for spec in specs {
                let (_, review) =
                    create_review(api_server, SELF_ACCESS_REVIEWS, &identity, &spec).await?;
                if review["status"]["allowed"] != true {
                    return Ok(Some(spec));
                }
            }
            Ok::<_, Rejection>(None)
        };

        let Some(denied_spec) = first_denied(self.review_specs("", "impersonate")).await? else {
            return Ok(());
        };

        if let Some(specs) = self.constrained_review_specs(request_info)
            && first_denied(specs).await?.is_none()
            && honors_constrained_verbs(api_server, &credential.identity().username).await?
        {
            return Ok(());
        }

        let attribute = |key: &str| {
            denied_spec["resourceAttributes"][key]
                .as_str()
                .unwrap_or_default()
        };
        Err(Rejection::forbidden_verbatim(format!(
            "{resource} \"{}\" is forbidden: User \"{}\" cannot impersonate resource \
             \"{resource}\" in API group \"{}\"",
            attribute("name"),
            credential.identity().username,
            attribute("group"),
            resource = attribute("resource"),
        )))
    }

    /// Returns `None` if no constrained verb can allow the request.
    fn constrained_review_specs(&self, request_info: &RequestInfo<'_>) -> Option<Vec<Value>> {
        if request_info.has_ambiguous_query() {
            return None;
        }

        let mode = match self.service_account() {
            None => "user-info",
            Some(_) if self.groups.is_empty() && self.uid.is_empty() => "serviceaccount",
            // The API server derives a service account's groups itself and accepts no others.
            Some(_) => return None,
        };

        let mut specs = self.review_specs(AUTHENTICATION_GROUP, &format!("impersonate:{mode}"));
        specs.push(request_info.impersonation_review(mode));
        Some(specs)
    }

    /// Builds one access review spec for each impersonated name.
    fn review_specs(&self, api_group: &str, verb: &str) -> Vec<Value> {
        let spec = |api_group: &str, resource: &str, namespace: &str, name: &str| {
            json!({"resourceAttributes": {
                "verb": verb,
                "group": api_group,
                "resource": resource,
                "namespace": namespace,
                "name": name,
            }})
        };

        let mut specs = vec![match self.service_account() {
            None => spec(api_group, "users", "", &self.user),
            Some((namespace, account)) => spec(api_group, "serviceaccounts", namespace, account),
        }];
        specs.extend(
            self.groups
                .iter()
                .map(|name| spec(api_group, "groups", "", name)),
        );
        if !self.uid.is_empty() {
            specs.push(spec(AUTHENTICATION_GROUP, "uids", "", &self.uid));
        }
        specs
    }

    /// Handles `kubectl auth can-i` for a service account by sending a SubjectAccessReview as the
    /// issuer's own account. The gateway cannot impersonate the service account, because `system:`
    /// names are reserved.
    pub(super) async fn review_service_account(
        &self,
        api_server: &ApiServer,
        credential: &GatewayCredential,
        request: Request,
    ) -> Result<Response, Rejection> {
        // Forward the review first, to get its `spec` back as JSON.
        let (status, self_review) = forward_review(api_server, credential, request).await?;
        if !status.is_success() {
            return Ok((status, Json(self_review)).into_response());
        }

        let mut groups = self.groups.clone();
        if groups.is_empty()
            && let Some((namespace, _)) = self.service_account()
        {
            groups = vec![
                "system:serviceaccounts".into(),
                format!("system:serviceaccounts:{namespace}"),
            ];
        }
        groups.push("system:authenticated".into());

        let mut spec = json!({"user": self.user, "uid": self.uid, "groups": groups});
        for key in ["resourceAttributes", "nonResourceAttributes"] {
            spec[key] = self_review["spec"][key].clone();
        }

        let (status, mut review) =
            create_review(api_server, ACCESS_REVIEWS, &HeaderMap::new(), &spec).await?;
        if status == StatusCode::FORBIDDEN {
            return Err(Rejection::forbidden(
                "the issuer is not allowed to create SubjectAccessReviews, so it cannot \
                 check a service account's permissions. Your platform team can grant this \
                 permission with `helm upgrade` or `init`: see docs/upgrades.md#upgrade-the-issuer",
            ));
        }

        if status.is_success() {
            review["kind"] = "SelfSubjectAccessReview".into();
        }
        Ok((status, Json(review)).into_response())
    }
}

/// Checks the characters of an RFC 1123 label, but not its maximum length.
fn is_dns_label(label: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    !label.is_empty() && label.bytes().all(is_allowed) && label.trim_matches('-') == label
}
