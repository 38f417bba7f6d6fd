//! The TLS configuration that raw and async-nats connections share.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use async_nats::{ServerAddr, rustls};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::access::Access;

/// Loaded on first use, because most runs never need them.
static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
});

/// Builds the configuration for the cluster at `addresses`. Errors never quote a file.
pub(super) fn client_config(
    access: &Access,
    addresses: &[ServerAddr],
) -> Result<ClientConfig, String> {
    let provider = Arc::new(crypto::ring::default_provider());
    let roots = access.root_certificates.as_deref();
    let roots =
        roots.map(|path| read_roots(path).ok_or("the CA file contains no valid certificate"));
    let hosts = addresses.iter().map(|address| address.host().to_owned());
    let verifier = ClusterVerifier {
        roots: roots.transpose()?,
        configured: hosts.filter_map(|host| host.try_into().ok()).collect(),
        algorithms: provider.signature_verification_algorithms,
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some((chain, key)) = &access.client_certificate else {
        return Ok(builder.with_no_client_auth());
    };
    read_certificates(chain)
        .zip(PrivateKeyDer::from_pem_file(key).ok())
        .and_then(|(chain, key)| builder.with_client_auth_cert(chain, key).ok())
        .ok_or_else(|| {
            "expected a PEM client certificate and its unencrypted private key".to_owned()
        })
}

fn read_certificates(path: &Path) -> Option<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_file_iter(path)
        .ok()?
        .map(Result::ok)
        .collect()
}

fn read_roots(path: &Path) -> Option<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(read_certificates(path)?);
    (!roots.is_empty()).then_some(roots)
}

/// Standard WebPKI verification, with the rule of nats.go for discovered servers: clusters advertise IP
/// addresses, so such a server may present a certificate for a host name that the user configured.
#[derive(Debug)]
struct ClusterVerifier {
    /// `None` selects the system's.
    roots: Option<RootCertStore>,
    configured: Vec<ServerName<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ClusterVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let roots = self
            .roots
            .as_ref()
            .unwrap_or_else(|| LazyLock::force(&SYSTEM_ROOTS));
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            roots,
            intermediates,
            now,
            self.algorithms.all,
        )?;
        let is_ip = |name: &ServerName<'_>| matches!(name, ServerName::IpAddress(_));
        let is_discovered = is_ip(name) && !self.configured.contains(name);
        let mut hosts = self.configured.iter().filter(|host| !is_ip(host));
        if !(is_discovered && hosts.any(|host| verify_server_name(&certificate, host).is_ok())) {
            verify_server_name(&certificate, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
