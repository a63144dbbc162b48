//! A connection that stays open for many requests.

use bytes::Bytes;
use http_body_util::Full;
use hyper::Method;
use hyper::client::conn::http1::SendRequest;

use super::{ApiClient, Reply, RequestError};

/// Connects at the first request, and again after a request that has failed or was cancelled.
#[derive(Default)]
pub struct Connection {
    idle: Option<SendRequest<Full<Bytes>>>,
}

impl Connection {
    /// Like [`ApiClient::request`]. All calls must pass the same client.
    pub async fn request(
        &mut self,
        api: &ApiClient,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Reply, RequestError> {
        let target = api.target(path, query);
        let reply = async {
            let request = api.build(method, &target, Full::new(body))?;
            let mut sender = self.take_or_open(api).await?;
            let response = sender.send_request(request).await.map_err(|it| it.to_string())?;
            api.state.on_response(response.headers());
            let reply = Reply::read(response).await?;
            if 400 <= reply.status {
                api.on_reply(&target, &reply);
            }
            self.idle = Some(sender);
            Ok(reply)
        };
        reply.await.map_err(|reason| api.failed(method, &target, reason))
    }

    async fn take_or_open(&mut self, api: &ApiClient) -> Result<SendRequest<Full<Bytes>>, String> {
        if let Some(mut sender) = self.idle.take()
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }
        // The state of a TLS handshake is large, and would be copied with the future of each request.
        Box::pin(api.open()).await
    }
}
