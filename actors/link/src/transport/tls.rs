//! TLS 1.3 between nodes, with aws-lc-rs. The [keys](crate::Keys) of the handshake authenticate both sides, so a node
//! needs no certificate from anybody. With an operator's authority, each side must also present a certificate for the
//! host that it advertises.

use std::sync::Arc;

use spandrel_model::pem::{UnusablePem, certificates, private_key, unusable};
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{Resumption, verify_server_name};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    ClientConfig, DigitallySignedStruct, Error, PeerIncompatible, RootCertStore, ServerConfig,
    SignatureScheme,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The certificate of the other side of a stream, issued by the cluster's authority.
#[derive(Clone)]
pub struct PeerCertificate(CertificateDer<'static>);

impl PeerCertificate {
    pub(crate) fn new(certificate: &CertificateDer<'_>) -> Self {
        Self(certificate.clone().into_owned())
    }

    /// Whether the certificate is valid for a host: a DNS name or an IP address.
    #[must_use]
    pub fn names_host(&self, host: &str) -> bool {
        let Ok(name) = ServerName::try_from(host) else {
            return false;
        };
        let Ok(parsed) = ParsedCertificate::try_from(&self.0) else {
            return false;
        };
        verify_server_name(&parsed, &name).is_ok()
    }
}

impl std::fmt::Debug for PeerCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PeerCertificate({} bytes)", self.0.len())
    }
}

/// Certificates and key of a node, as contents of PEM files.
#[derive(Clone)]
pub struct LinkPem {
    /// The certificates of the cluster's authority: several while it is being replaced.
    pub authority: Vec<u8>,
    /// The node's certificate, followed by the intermediate ones.
    pub certificate: Vec<u8>,
    /// The node's private key.
    pub key: Vec<u8>,
}

impl std::fmt::Debug for LinkPem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LinkPem").finish_non_exhaustive()
    }
}

/// The TLS configuration of a node, as client and as server.
#[derive(Clone)]
pub struct LinkTls {
    pub(crate) acceptor: TlsAcceptor,
    pub(crate) connector: TlsConnector,
    /// Whether both sides verify certificates against an operator's authority.
    pub(crate) has_authority: bool,
}

impl std::fmt::Debug for LinkTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LinkTls").finish_non_exhaustive()
    }
}

impl LinkTls {
    /// Builds the configuration from the contents of PEM files.
    ///
    /// # Errors
    /// [`UnusablePem`] naming the file's role.
    pub fn new(pem: &LinkPem) -> Result<Self, UnusablePem> {
        let roots = Arc::new(roots(&pem.authority)?);
        let provider = provider();
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                .build()
                .map_err(unusable("authority"))?;
        let chain = certificates("node's certificate", &pem.certificate)?;
        let key = || private_key("node's private key", &pem.key);
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable("provider"))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key()?)
            .map_err(unusable("node's certificate with its key"))?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable("provider"))?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key()?)
            .map_err(unusable("node's certificate with its key"))?;
        Ok(Self::of(server, client, true))
    }

    /// Builds the configuration with a new certificate that nobody vouches for, and that never expires.
    ///
    /// # Errors
    /// [`UnusablePem`] if the library cannot make a key.
    pub fn without_authority() -> Result<Self, UnusablePem> {
        let own = rcgen::generate_simple_self_signed([]).map_err(unusable("node's certificate"))?;
        let provider = provider();
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable("provider"))?
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.into()], own.signing_key.into())
            .map_err(unusable("node's certificate with its key"))?;
        let verifier = AnyCertificate(provider.signature_verification_algorithms);
        let client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable("provider"))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(Self::of(server, client, false))
    }

    fn of(mut server: ServerConfig, mut client: ClientConfig, has_authority: bool) -> Self {
        // Connections last long, so resuming one would save nothing.
        server.send_tls13_tickets = 0;
        client.resumption = Resumption::disabled();
        Self {
            acceptor: TlsAcceptor::from(Arc::new(server)),
            connector: TlsConnector::from(Arc::new(client)),
            has_authority,
        }
    }
}

/// AES-128 takes less time than the library's first choice, AES-256, and each span crosses the links several times.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        cipher_suites: vec![aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256],
        ..aws_lc_rs::default_provider()
    })
}

/// Accepts every certificate. The other side counts as unknown until it has proved a key on this connection.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

fn roots(pem: &[u8]) -> Result<RootCertStore, UnusablePem> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates("authority's certificate", pem)? {
        roots
            .add(certificate)
            .map_err(unusable("authority's certificate"))?;
    }
    Ok(roots)
}
