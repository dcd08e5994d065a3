//! Lists and watches Kubernetes objects of any kind.

use futures_util::{AsyncBufReadExt as _, Stream, StreamExt as _, io};
use gatepass_api::pruned::PrunedJson;
use gatepass_api::revocation::{GROUP, VERSION};
use gatepass_transport::api_server::NoDeadline;
use kube::Client;
use kube::api::{Api, ApiResource, DeleteParams, ListParams, WatchParams};
use kube::core::{GroupVersionKind, ObjectList, Request};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::object::Object;

/// The default number of objects in a list response. It is small, because the allocator keeps as
/// much memory for each thread as the largest response needed.
const SMALL_PAGE: u32 = 100;
/// The page size if more than `LONG_LIST` items remain after the first page. The API server is
/// slower to return each page of a long list, so small pages would take too long.
const LARGE_PAGE: u32 = 1000;
const LONG_LIST: i64 = 2000;

/// A client for one kind of object, across the whole cluster.
#[derive(Clone)]
pub struct ResourceClient {
    pub client: Client,
    pub api: Api<Object>,
}

pub enum WatchChange {
    Applied(Object),
    Deleted(Object),
    /// There are no further changes up to this resource version.
    Bookmark(String),
}

/// Whose resource version to read.
#[derive(Clone, Copy)]
pub enum Source {
    Etcd,
    WatchCache,
}

impl ResourceClient {
    pub fn gatepass(client: Client, kind: &str) -> Self {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, kind));
        Self {
            api: Api::all_with(client.clone(), &resource),
            client,
        }
    }

    /// Lists page by page and passes each object to `on_object`. Returns the list's resource
    /// version. A whole page of `T` is in memory at once, so a long list needs a compact type.
    /// The page size is chosen here, unless `parameters` has a limit.
    pub async fn list<T: Clone + DeserializeOwned>(
        &self,
        parameters: ListParams,
        mut on_object: impl FnMut(T),
    ) -> Result<String, kube::Error> {
        let mut page_params = parameters;
        page_params.limit.get_or_insert(SMALL_PAGE);
        let mut buffer = Vec::new();
        loop {
            let request = Request::new(self.api.resource_url()).list(&page_params);
            let request = request.map_err(kube::Error::BuildRequest)?;
            // Keep one copy of the body. kube's own list makes three.
            let body = self.client.request_stream(request).await?;
            buffer.clear();
            // `read_to_end` would zero the buffer's free space at every poll.
            let read_result = io::copy_buf(body, &mut buffer).await;
            read_result.map_err(kube::Error::ReadEvents)?;
            let list: ObjectList<T> =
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
                on_object(object);
            }
            match list.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => page_params = page_params.continue_token(&token),
                None => return Ok(list.metadata.resource_version.unwrap_or_default()),
            }
        }
    }

    /// Streams the changes after `version` until the API server closes the watch. An interrupted
    /// connection yields an error, which kube's own watch would hide.
    pub async fn watch(
        &self,
        parameters: &WatchParams,
        version: &str,
    ) -> Result<impl Stream<Item = Result<WatchChange, kube::Error>> + Unpin + use<>, kube::Error>
    {
        let request = Request::new(self.api.resource_url()).watch(parameters, version);
        let mut request = request.map_err(kube::Error::BuildRequest)?;
        request.extensions_mut().insert(NoDeadline);

        let body = self.client.request_stream(request);
        Ok(Box::pin(body.await?).lines().map(|line| {
            let line = line.map_err(kube::Error::ReadEvents)?;
            let event: WatchEvent = serde_json::from_str(&line).map_err(kube::Error::SerdeError)?;
            event.into_change()
        }))
    }

    /// A list that returns only a resource version, for [`Self::read_version`].
    pub(crate) fn version_request(&self, source: Source) -> kube::Result<hyper::Request<Vec<u8>>> {
        // No object can have this name.
        let no_objects = ListParams::default().fields("metadata.name=-");
        let parameters = match source {
            Source::Etcd => no_objects,
            Source::WatchCache => no_objects.match_any(),
        };
        let request = Request::new(self.api.resource_url()).list(&parameters);
        request.map_err(kube::Error::BuildRequest)
    }

    pub(crate) async fn read_version(&self, request: hyper::Request<Vec<u8>>) -> kube::Result<u64> {
        let list: ObjectList<Object> = self.client.request(request).await?;
        let version = list.metadata.resource_version.unwrap_or_default();
        Ok(parse_version(&version))
    }

    /// Unlike [`Api::delete`], this does not parse the response, which can be the whole object.
    pub async fn delete(&self, name: &str, parameters: &DeleteParams) -> kube::Result<()> {
        let request = Request::new(self.api.resource_url()).delete(name, parameters);
        let request = request.map_err(kube::Error::BuildRequest)?;
        self.client.request_text(request).await.map(drop)
    }
}

/// kube's own type parses the whole object first, if a proxy has put `object` before `type`.
#[derive(Deserialize)]
struct WatchEvent {
    #[serde(rename = "type")]
    kind: EventKind,
    object: PrunedJson,
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum EventKind {
    Added,
    Modified,
    Deleted,
    Bookmark,
    Error,
}

impl WatchEvent {
    fn into_change(self) -> kube::Result<WatchChange> {
        let Self { kind, object } = self;
        let change = match kind {
            EventKind::Added | EventKind::Modified => object.try_into().map(WatchChange::Applied),
            EventKind::Deleted => object.try_into().map(WatchChange::Deleted),
            EventKind::Bookmark => {
                let version = &object.0["metadata"]["resourceVersion"];
                String::deserialize(version).map(WatchChange::Bookmark)
            }
            EventKind::Error => {
                let status = serde_json::from_value(object.0);
                return Err(status.map_or_else(kube::Error::SerdeError, kube::Error::Api));
            }
        };
        change.map_err(kube::Error::SerdeError)
    }
}

/// Parses a resource version. Returns 0 if it is not a number.
pub(crate) fn parse_version(version: &str) -> u64 {
    version.parse().unwrap_or_default()
}
