//! Asks the Kubernetes API to which service account a token belongs.

use serde_json::json;
use tribune_api::login::{Claims, Site};
use tribune_base::secret::Secret;

use super::request::{IssuerRequest, VerifyError};

pub(super) async fn review(
    api: &Site,
    reviewer: &Secret,
    token: &str,
) -> Result<Claims, VerifyError> {
    let request = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": { "token": token } });
    let reviews = api.join("apis/authentication.k8s.io/v1/tokenreviews");
    let request_to = |site| IssuerRequest::direct(site).bearer(&reviewer.0);
    let review = request_to(&reviews).post("application/json", request.to_string());
    let review = review.json().await.map_err(VerifyError::Issuer)?;
    if review["status"]["authenticated"] != true {
        return Err("Kubernetes does not accept the token".into());
    }
    let user = &review["status"]["user"];
    let parts: Vec<_> = user["username"].as_str().unwrap_or_default().split(':').collect();
    let is_name = |it: &&str| {
        !it.is_empty() && it.bytes().all(|it| it.is_ascii_alphanumeric() || b"-.".contains(&it))
    };
    let (&["system", "serviceaccount", namespace, name], true) =
        (parts.as_slice(), parts.iter().all(is_name))
    else {
        return Err("the token is not that of a service account".into());
    };
    let account = api.join(&format!("api/v1/namespaces/{namespace}/serviceaccounts/{name}"));
    let account = request_to(&account).json().await.map_err(VerifyError::Issuer)?;
    let annotated =
        account["metadata"]["annotations"]["consul.hashicorp.com/service-name"].as_str();
    let uid = user["uid"].as_str().unwrap_or_default();
    Ok(Claims::of_service_account(namespace, annotated.unwrap_or(name), uid))
}
