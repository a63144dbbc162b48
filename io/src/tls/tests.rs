//! TLS handshakes over the loopback interface, with certificates that each test creates.

use std::fs;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

/// A certificate authority, and a directory with its certificate. Dropping this value deletes the directory.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    dir: tempfile::TempDir,
}

impl Authority {
    pub(crate) fn new(name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let dir = tempfile::Builder::new().prefix(name).tempdir().unwrap();
        fs::write(dir.path().join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
        Self { issuer: Issuer::new(params, key), dir }
    }

    /// Returns files that trust this authority, and contain a client certificate for the name `own`, if any.
    pub(crate) fn files(&self, own: Option<&str>) -> Files {
        let mut files = Files { ca_file: Some(self.dir.path().join("ca.pem")), ..Files::default() };
        if let Some(name) = own {
            let (cert, key) = self.issue(name);
            let (cert_file, key_file) =
                (self.dir.path().join("cert.pem"), self.dir.path().join("key.pem"));
            fs::write(&cert_file, cert.pem()).unwrap();
            fs::write(&key_file, key.serialize_pem()).unwrap();
            files = Files { cert_file: Some(cert_file), key_file: Some(key_file), ..files };
        }
        files
    }

    fn issue(&self, name: &str) -> (rcgen::Certificate, KeyPair) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        (params.signed_by(&key, &self.issuer).unwrap(), key)
    }

    /// Starts a server with a certificate for `name`, and returns its address. It sends `answer` on each
    /// connection. If `mutual`, it accepts only clients with a certificate of this authority.
    pub(crate) async fn serve(&self, name: &str, answer: &'static str, mutual: bool) -> String {
        let provider = Arc::new(default_provider());
        let mut clients = WebPkiClientVerifier::no_client_auth();
        if mutual {
            let mut roots = rustls::RootCertStore::empty();
            let authority =
                credentials::certificates(&self.dir.path().join("ca.pem")).unwrap().remove(0);
            roots.add(authority).unwrap();
            clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
                .build()
                .unwrap();
        }
        let (cert, key) = self.issue(name);
        serve(&cert, &key, answer, clients).await
    }
}

async fn serve(
    cert: &rcgen::Certificate,
    key: &KeyPair,
    answer: &'static str,
    clients: Arc<dyn ClientCertVerifier>,
) -> String {
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_client_cert_verifier(clients);
    let config = config.with_single_cert(vec![cert.der().clone()], key).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            // The handshake fails if the client refuses the certificate.
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            _ = stream.write_all(answer.as_bytes()).await;
            _ = stream.shutdown().await;
        }
    });
    address
}

/// Connects to the server at `address`, and returns its answer or the error.
async fn ask(connector: &Connector, address: &str, tls: Option<&Tls>) -> Result<String, String> {
    let stream = connector.connect(address, tls).await;
    let (mut stream, _) = stream.map_err(|error| error.to_string())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.map_err(|error| error.to_string())?;
    Ok(answer)
}

/// Verifies the server, and expects a certificate for `name`.
fn named(name: &str) -> Tls {
    Tls { server_name: name.to_owned(), skip_verify: false }
}

#[tokio::test]
async fn a_server_is_refused_without_a_certificate_for_its_name_from_a_trusted_authority() {
    let authority = Authority::new("verify");
    let address = authority.serve("web.local", "hi", false).await;
    let trusting = Connector::new(&authority.files(None)).unwrap();
    assert_eq!(ask(&trusting, &address, Some(&named("web.local"))).await, Ok("hi".into()));

    let other = ask(&trusting, &address, Some(&named("db.local"))).await.unwrap_err();
    assert!(other.starts_with("x509: certificate is not valid for db.local"), "{other}");
    let by_address = ask(&trusting, &address, Some(&Tls::default())).await.unwrap_err();
    assert!(by_address.starts_with("x509: certificate is not valid for 127.0.0.1"), "{by_address}");

    let system = Connector::default();
    let unknown = "x509: certificate signed by unknown authority";
    assert_eq!(ask(&system, &address, Some(&named("web.local"))).await, Err(unknown.into()));
    let skip = Tls { skip_verify: true, ..Tls::default() };
    assert_eq!(ask(&system, &address, Some(&skip)).await, Ok("hi".into()));
}

#[tokio::test]
async fn a_self_signed_certificate_is_accepted_if_it_is_trusted() {
    let authority = Authority::new("self-signed");
    let mut params = CertificateParams::new(vec!["web.local".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let cert = params.self_signed(&key).unwrap();
    let address = serve(&cert, &key, "hi", WebPkiClientVerifier::no_client_auth()).await;
    let unknown = "x509: certificate signed by unknown authority";
    let other = Connector::new(&authority.files(None)).unwrap();
    assert_eq!(ask(&other, &address, Some(&named("web.local"))).await, Err(unknown.into()));

    let file = authority.dir.path().join("own.pem");
    fs::write(&file, cert.pem()).unwrap();
    let own = Connector::new(&Files { ca_file: Some(file), ..Files::default() }).unwrap();
    assert_eq!(ask(&own, &address, Some(&named("web.local"))).await, Ok("hi".into()));
    let wrong = ask(&own, &address, Some(&named("db.local"))).await.unwrap_err();
    assert!(wrong.starts_with("x509: certificate is not valid for db.local"), "{wrong}");
}

#[tokio::test]
async fn a_connector_sends_its_certificate_to_servers_that_request_one() {
    let authority = Authority::new("mutual");
    let address = authority.serve("127.0.0.1", "hi", true).await;
    let own = Connector::new(&authority.files(Some("agent"))).unwrap();
    assert_eq!(ask(&own, &address, Some(&Tls::default())).await, Ok("hi".into()));
    let none = Connector::new(&authority.files(None)).unwrap();
    assert!(ask(&none, &address, Some(&Tls::default())).await.is_err());
}

#[tokio::test]
async fn the_error_for_a_server_without_tls_does_not_blame_its_certificate() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        stream.read_to_end(&mut Vec::new()).await
    });
    let answer = ask(&Connector::default(), &address, Some(&Tls::default())).await;
    assert_eq!(answer, Err("tls: first record does not look like a TLS handshake".into()));
    _ = server.await;
}

#[test]
fn the_error_for_an_invalid_file_names_the_file_or_the_setting() {
    let authority = Authority::new("files");
    let files = authority.files(Some("agent"));
    let refusal = |files: Files| Connector::new(&files).unwrap_err().to_string();
    let missing = refusal(Files { ca_file: Some("/none.pem".into()), ..Files::default() });
    assert!(missing.starts_with("/none.pem: "), "{missing}");
    let unpaired = refusal(Files { key_file: None, ..files.clone() });
    assert!(unpaired.contains("one of them is missing"), "{unpaired}");
    let swapped = refusal(Files { ca_file: files.key_file.clone(), ..files.clone() });
    assert!(swapped.contains("there is no certificate in this file"), "{swapped}");
    let mismatch = refusal(Files { cert_file: files.ca_file.clone(), ..files });
    assert!(mismatch.contains("do not match"), "{mismatch}");
}
