//! Stops the input of an upload or a tunnel when its request ends.
//!
//! While a pod does not read, hyper keeps the request's body and waits to flush its socket, even
//! after the request was dropped. The body keeps the client's HTTP/2 stream open, and its buffered
//! data uses up the window of the client's connection. The socket holds megabytes, which the kernel
//! still delivers after a normal close.
//!
//! Only a socket that is never reused is reset, because a pooled one may already carry another
//! user's request. Pooled connections carry no large input to a pod, and have a `TCP_USER_TIMEOUT`.

use axum::body::Body;
use axum::http::Request;
use axum::http::header::UPGRADE;

use super::tcp::SocketHandle;
use crate::upload::{Upload, is_small};

/// What a client sends to the API server. Dropping this cancels an unfinished upload.
pub struct Input {
    upload: Option<Upload>,
    socket: SocketHandle,
}

impl Input {
    /// Returns `None` for a request that has too little input to wait in a queue.
    pub fn track(request: &mut Request<Body>) -> Option<Self> {
        let is_upload = !is_small(request.body());
        if !is_upload && !request.headers().contains_key(UPGRADE) {
            return None;
        }

        let socket = SocketHandle::default();
        request.extensions_mut().insert(socket.clone());

        let upload = is_upload.then(|| Upload::of(request));
        Some(Self { upload, socket })
    }

    /// Discards the bytes that have not left this machine, even if the client has sent all of them.
    pub fn discard(&self) {
        self.socket.reset();
    }
}

impl Drop for Input {
    fn drop(&mut self) {
        if self.upload.as_ref().is_some_and(Upload::cancel) {
            self.discard();
        }
    }
}

#[cfg(test)]
mod tests;
