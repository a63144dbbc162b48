//! The requests of single sign-on to the provider.

use serde_json::Value;
use tracing::{info, warn};
use tribune_api::http::Response;
use tribune_api::login::oidc::{Authorization, Client, Exchange, TokenRequest};
use tribune_api::login::{Claims, Keys, Site};

use super::request::VerifyError::{self, Invalid, Issuer};
use super::request::{DOCUMENT_LEN_MAX, IssuerRequest};
use super::verifier::Verifier;
use crate::clock;

impl Verifier {
    pub(super) async fn authorize(
        &self,
        authorization: &Authorization,
    ) -> Result<Response, String> {
        authorization.response(&self.key_sets.discover(&authorization.issuer).await?.discovery)
    }

    pub(super) async fn exchange(&self, exchange: &Exchange) -> Result<Claims, VerifyError> {
        let Client { issuer, rules, logs_claims, .. } = &exchange.client;
        let discovery = &self.key_sets.discover(issuer).await.map_err(Issuer)?.discovery;
        let _turn = self.turn_at(issuer).await?;
        let endpoint = issuer.endpoint(discovery, "token_endpoint").map_err(Issuer)?;
        let tokens = self.redeem(&endpoint, exchange).await?;
        let id_token = token(&tokens, "id_token").map_err(Issuer)?;
        let payload =
            self.signed_payload(&Keys::Discovery(issuer.clone()), rules, id_token).await?;
        exchange.check(&payload, clock::wall()).map_err(Invalid)?;
        let has_endpoint = discovery["userinfo_endpoint"].as_str().is_some_and(|it| !it.is_empty());
        let user_info = if has_endpoint && exchange.needs_user_info(&payload) {
            user_info(issuer, discovery, &tokens).await.map(Some)
        } else {
            Ok(None)
        };
        if *logs_claims {
            let user_info = user_info.iter().flatten().next().map(Value::to_string);
            info!(id_token = %payload, user_info, "the claims of an OIDC login");
        }
        let claims = match user_info {
            Ok(user_info) => exchange.claims(payload, user_info.as_ref()),
            Err(reason) => {
                if self.throttle.is_due(&reason) {
                    warn!(
                        reason,
                        "logins get only the claims of the ID token, because UserInfo fails"
                    );
                }
                exchange.claims_without_user_info(&payload)
            }
        };
        claims.map_err(Invalid)
    }

    /// Returns the provider's tokens for the code (RFC 6749, section 5).
    async fn redeem(&self, site: &Site, exchange: &Exchange) -> Result<Value, VerifyError> {
        let mut refusals = Vec::new();
        for TokenRequest { authorization, form } in exchange.requests() {
            let mut request =
                IssuerRequest::about_user(site).post("application/x-www-form-urlencoded", form.0);
            if let Some(value) = authorization {
                request = request.header("Authorization", &value.0);
            }
            let response = request.send().await.map_err(Issuer)?;
            let body: Value = response.body.parse().unwrap_or_default();
            if response.status.is_success() {
                return Ok(body);
            }
            let [error, description] =
                ["error", "error_description"].map(|it| body[it].as_str().unwrap_or_default());
            let description = format!("{description:.300}");
            if error == "invalid_grant" {
                // Any client can cause this with a code of its own invention.
                if self.throttle.is_due(&format!("{} invalid_grant", site.url)) {
                    info!(url = site.url, description, "the provider refuses the code of a login");
                }
                return Err(Invalid(refused_code(&description)));
            }
            refusals.push(format!("status {} {error:.50} {description}", response.status));
            if !matches!(response.status.as_u16(), 400 | 401 | 403) {
                break;
            }
        }
        refusals.dedup();
        Err(Issuer(format!("{}: {}", site.url, refusals.join(", then "))))
    }
}

async fn user_info(issuer: &Site, discovery: &Value, tokens: &Value) -> Result<Value, String> {
    let site = issuer.endpoint(discovery, "userinfo_endpoint")?;
    IssuerRequest::about_user(&site).bearer(token(tokens, "access_token")?).json().await
}

fn token<'a>(tokens: &'a Value, name: &str) -> Result<&'a str, String> {
    tokens[name].as_str().ok_or_else(|| {
        format!(
            "expected {name} in at most {DOCUMENT_LEN_MAX} bytes of JSON from the token_endpoint"
        )
    })
}

fn refused_code(description: &str) -> String {
    let usual = "it is used, has expired, or belongs to another login";
    if description.is_empty() {
        return format!("the provider refuses the code: {usual}");
    }
    format!("the provider refuses the code with {description:?}. Most often, {usual}")
}
