//! Lists and watches Kubernetes objects of any kind.

use futures_util::{AsyncBufReadExt as _, AsyncReadExt as _, Stream, StreamExt as _};
use gatepass_api::revocation::{GROUP, VERSION};
use kube::Client;
use kube::api::{Api, ApiResource, DynamicObject, ListParams, WatchEvent, WatchParams};
use kube::core::{GroupVersionKind, ObjectList, Request};
use serde_json::value::RawValue;

/// The default number of objects in a list response. It is small, because the allocator keeps as
/// much memory for each thread as the largest response needed.
const SMALL_PAGE: u32 = 100;
/// The page size if more than `LONG_LIST` items remain after the first page. The API server is
/// slower to return each page of a long list, so small pages would take too long.
const LARGE_PAGE: u32 = 1000;
const LONG_LIST: i64 = 2000;

/// A client for one kind of object, across the whole cluster.
pub(crate) struct ResourceClient {
    pub(crate) client: Client,
    pub(crate) api: Api<DynamicObject>,
}

pub(crate) enum WatchChange {
    Applied(DynamicObject),
    Deleted(DynamicObject),
    /// There are no further changes up to this resource version.
    Bookmark(String),
}

impl ResourceClient {
    pub(crate) fn gatepass(client: Client, kind: &str) -> Self {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, kind));
        Self {
            api: Api::all_with(client.clone(), &resource),
            client,
        }
    }

    /// Lists page by page and passes each object to `on_object`. Returns the list's resource
    /// version.
    pub(crate) async fn list(
        &self,
        parameters: ListParams,
        mut on_object: impl FnMut(DynamicObject),
    ) -> Result<String, kube::Error> {
        let mut page_params = parameters.limit(SMALL_PAGE);
        let mut buffer = Vec::new();
        loop {
            let request = Request::new(self.api.resource_url()).list(&page_params);
            let request = request.map_err(kube::Error::BuildRequest)?;
            // Keep one copy of the body. kube's own list makes three, and parsing all objects at
            // once takes ten times the memory.
            let mut body = Box::pin(self.client.request_stream(request).await?);
            buffer.clear();
            let read_result = body.read_to_end(&mut buffer).await;
            read_result.map_err(kube::Error::ReadEvents)?;
            let list: ObjectList<&RawValue> =
                serde_json::from_slice(&buffer).map_err(kube::Error::SerdeError)?;
            let is_long = list.metadata.remaining_item_count > Some(LONG_LIST);
            if is_long
                && page_params.limit == Some(SMALL_PAGE)
                && page_params.continue_token.is_none()
            {
                // Start over, because Kubernetes requires the same parameters for all pages of a
                // list.
                page_params = page_params.limit(LARGE_PAGE);
                continue;
            }
            for object in list.items {
                on_object(serde_json::from_str(object.get()).map_err(kube::Error::SerdeError)?);
            }
            match list.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => page_params = page_params.continue_token(&token),
                None => return Ok(list.metadata.resource_version.unwrap_or_default()),
            }
        }
    }

    /// Streams the changes after `version` until the API server closes the watch. An interrupted
    /// connection yields an error, which kube's own watch would hide.
    pub(crate) async fn watch(
        &self,
        parameters: &WatchParams,
        version: &str,
    ) -> Result<impl Stream<Item = Result<WatchChange, kube::Error>> + Unpin + use<>, kube::Error>
    {
        let request = Request::new(self.api.resource_url()).watch(parameters, version);
        let body = self
            .client
            .request_stream(request.map_err(kube::Error::BuildRequest)?);
        Ok(Box::pin(body.await?).lines().map(|line| {
            let line = line.map_err(kube::Error::ReadEvents)?;
            match serde_json::from_str(&line).map_err(kube::Error::SerdeError)? {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                    Ok(WatchChange::Applied(object))
                }
                WatchEvent::Deleted(object) => Ok(WatchChange::Deleted(object)),
                WatchEvent::Bookmark(bookmark) => {
                    Ok(WatchChange::Bookmark(bookmark.metadata.resource_version))
                }
                WatchEvent::Error(status) => Err(kube::Error::Api(status)),
            }
        }))
    }
}
