//! Reads an object that may not exist.

use std::fmt::Debug;

use kube::Api;
use kube::core::response::reason::NOT_FOUND;
use serde::de::DeserializeOwned;

/// Returns `None` only if the API server says that the object does not exist. [`Api::get_opt`] also
/// does so for any other 404, such as a proxy's, or the one for a resource that is not installed.
pub async fn get_if_exists<K>(api: &Api<K>, name: &str) -> kube::Result<Option<K>>
where
    K: Clone + Debug + DeserializeOwned,
{
    match api.get(name).await {
        Err(kube::Error::Api(status)) if status.reason == NOT_FOUND => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::Response;
    use k8s_openapi::api::core::v1::ConfigMap;

    use super::*;

    async fn get_with_404(body: &'static str) -> kube::Result<Option<ConfigMap>> {
        let respond =
            move |_| async move { Response::builder().status(404).body(Body::from(body)) };
        let client = kube::Client::new(tower::service_fn(respond), "default");

        get_if_exists(&Api::default_namespaced(client), "keys").await
    }

    #[tokio::test]
    async fn missing_object_is_none() {
        let status = r#"{"kind":"Status","status":"Failure","reason":"NotFound","code":404}"#;

        assert_eq!(get_with_404(status).await.unwrap(), None);
    }

    #[tokio::test]
    async fn error_page_of_a_proxy_is_an_error() {
        let error = get_with_404("404 page not found").await.unwrap_err();

        assert!(error.to_string().contains("404 page not found"), "{error}");
    }
}
