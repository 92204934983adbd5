//! Finds the remembered revocation of a token by the token's id.

use crate::ControlMachine;

impl ControlMachine {
    /// The tenant of the token that the request `request_id` has revoked, and the control index at which it did. The
    /// tenant is `None` for a token of the cluster.
    ///
    /// A client names only the token's id, so once the token is gone, its retry cannot be turned into a command again.
    pub fn remembered_revocation(&self, token_id: &str, request_id: &str) -> Option<(Option<&str>, u64)> {
        let resource = format!("token {token_id} of ");
        let first = self.requests.by_number.values().find(|known| {
            known.request_id == request_id
                && known.resource.starts_with(&resource)
                && known.reply.result.is_ok()
        })?;
        Some((Some(first.tenant.as_str()).filter(|tenant| !tenant.is_empty()), first.reply.index))
    }
}
