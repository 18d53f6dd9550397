//! Builds the HTTP client for all calls to AWS.
//!
//! Company networks often need a proxy and their own certificate authority. The AWS CLI reads these from `HTTPS_PROXY` and `AWS_CA_BUNDLE`,
//! and `profile` uses this file to do the same.

use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_http_client::tls::{Provider, TlsContext, TrustStore};
use aws_smithy_http_client::{Builder, Connector};
use aws_smithy_runtime_api::client::http::SharedHttpClient;
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponents;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

/// Returns an HTTP client that uses the proxy of the environment (`HTTPS_PROXY`, `NO_PROXY`). If `AWS_ENDPOINT_URL` is
/// set, the endpoint is taken to be an emulator, and no proxy is used.
pub(crate) fn http_client(tls: TlsContext) -> SharedHttpClient {
    let has_custom_endpoint = crate::session::profile::variable("AWS_ENDPOINT_URL").is_some();
    let proxy = if has_custom_endpoint { ProxyConfig::disabled() } else { ProxyConfig::from_env() };
    Builder::new().build_with_connector_fn(move |settings, components| {
        let mut connector = Connector::builder().proxy_config(proxy.clone());
        connector.set_connector_settings(settings.cloned());
        connector.set_sleep_impl(components.and_then(RuntimeComponents::sleep_impl));
        connector.tls_provider(Provider::Rustls(CryptoMode::Ring)).tls_context(tls.clone()).build()
    })
}

/// Returns TLS settings that trust only the certificate authorities in a PEM file, as the AWS CLI does.
pub(crate) fn tls_with_ca_bundle(file: &str) -> Result<TlsContext, String> {
    let unusable = |why: &dyn std::fmt::Display| format!("the CA bundle `{file}` cannot be used: {why}");
    let bundle = std::fs::read_to_string(file).map_err(|error| unusable(&error))?;
    // Some editors begin a file with a byte order mark.
    let bundle = bundle.trim_start_matches('\u{feff}');

    // The certificates are parsed here first, because the SDK would panic on an invalid one.
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(bundle.as_bytes()) {
        let certificate = certificate.map_err(|error| unusable(&error))?;
        roots.add(certificate).map_err(|error| unusable(&error))?;
    }
    if roots.is_empty() {
        return Err(unusable(&"it has no certificate in PEM format"));
    }
    let store = TrustStore::empty().with_pem_certificate(bundle);
    TlsContext::builder().with_trust_store(store).build().map_err(|error| unusable(&error))
}
