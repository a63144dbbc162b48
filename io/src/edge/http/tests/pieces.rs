//! Tests of a client agent that fetches a long list from its server.

use tribune_api::held::{self, Fetch};
use tribune_base::id::Uuid;
use tribune_core::rpc;

use super::*;
use crate::handle::Client;

struct Server(mpsc::UnboundedReceiver<ToAgent>);

impl Server {
    /// Returns the server, and a client that has asked for the list.
    async fn start() -> (Self, DuplexStream) {
        let (api, queue) = api_with(View::new(Context::new("dc1", "c1").into()), usize::MAX);
        let mut client = open(api, 16 << 10, ()).0;
        client.write_all(b"GET /v1/kv/?keys HTTP/1.1\r\nConnection: close\r\n\r\n").await.unwrap();
        (Self(queue), client)
    }

    /// The next forwarded request, if one comes within a second.
    async fn request(&mut self) -> Option<(Option<Fetch>, Client)> {
        loop {
            let message = timeout(Duration::from_secs(1), self.0.recv()).await.ok()??;
            if let ToAgent::Request { call: Call::Forward { forward, .. }, client, .. } = message
                && let rpc::Request::Http(request) = forward.request
            {
                return Some((Fetch::of(&request.as_request()), client));
            }
        }
    }

    async fn send(&mut self, response: Response) -> Option<()> {
        self.request().await?.1.send(Ok(response.into())).ok()
    }
}

/// A piece that is not the last one.
fn piece(body: &str) -> Response {
    let next = Some(held::parameters(Uuid(7), b"a", &Context::new("dc1", "n1")));
    Response { next, ..Response::text(200, body.to_owned()) }
}

#[tokio::test(start_paused = true)]
async fn only_a_complete_body_has_the_last_chunk() {
    for (status, end) in [(200, "1\r\n3\r\n0\r\n\r\n"), (404, "")] {
        let ((mut server, mut client), mut text) = (Server::start().await, String::new());
        for response in [piece("0,"), piece("1,"), piece(""), Response::text(status, "3")] {
            server.send(response).await.unwrap();
        }
        client.read_to_string(&mut text).await.unwrap();
        assert!(text.ends_with(&format!("\r\n\r\n2\r\n0,\r\n2\r\n1,\r\n{end}")), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn pieces_are_requested_as_the_client_reads() {
    let (mut server, mut client) = Server::start().await;
    for _ in 0..3 {
        let mut count = 0;
        while server.send(piece(&"x".repeat(64 << 10))).await.is_some() {
            count += 1;
            assert!(count < 10, "too many pieces wait for the client");
        }
        assert_ne!(count, 0);
        client.read_exact(&mut vec![0; count * (64 << 10)]).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_goes_releases_its_list_when_the_next_piece_cannot_be_sent() {
    let (mut server, client) = Server::start().await;
    server.send(piece("0,")).await.unwrap();
    let (_, first) = server.request().await.unwrap();
    drop(client);
    first.send(Ok(piece("1,").into())).ok().unwrap();
    let mut last = None;
    while let Some(request) = server.request().await {
        last = Some(request);
    }
    assert_eq!(last.unwrap().0, Some(Fetch { list: Uuid(7), after: None }));
}
