//! Runs one ACME order, from generating the key to storing the certificate.
//!
//! Each step is committed to the state before the next one starts, so that a new leader can resume the order: first the
//! key and the names, then the order's URL, then the challenge responses for the reverse proxies. This matters because
//! CAs limit the number of certificates for the same names.

mod error;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use instant_acme::{
    Account, AccountCredentials, ExternalAccountKey, Identifier, NewAccount, NewOrder, Order,
    OrderStatus, RetryPolicy,
};

use self::error::order_failure;
pub(super) use self::error::{AcmeError, is_transient};
use swarm_domain::certificate::{
    ACME, ACME_CHALLENGE_SETTINGS, ACME_EMAIL, ACME_ERROR, ACME_FAILURES, ACME_KID, ACME_NAMES,
    ACME_RECORDS, ACME_SERVER, ACME_URL, AcmeOrderRecord, AcmeSpec, BY_ACME, CERTIFICATE,
    ProxyCertificateInfo, StoredAcmeRecordKind, parse_eab_key,
};
use swarm_domain::secret::{SecretOrConfigSpec, Sensitive};
use swarm_domain::{Labels, Meta, Revision, Secret, SecretId, Timestamp};
use swarm_env::Env;
use swarm_identity::{NodeKey, site_request};
use swarm_raft::{ProposalOrigin, ProposeError, Store};
use swarm_state::{Change, Object, ObjectKey, Precondition};
use swarm_transport::{acme_account, acme_identifier, acme_open_order};

/// How long the Raft commit of a change to the ACME secrets may take.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often and for how long the CA is polled for the status of an order.
pub(super) const ORDER_POLL_POLICY: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(250))
    .backoff(1.5)
    .timeout(Duration::from_secs(90));
/// The maximum length of a stored error message from the CA, in characters.
const MAX_ERROR_CHARS: usize = 600;
const MAX_SECRET_NAME_CHARS: usize = 64;

/// The ACME client of the leader, valid for one leadership term.
#[derive(Clone)]
pub(super) struct AcmeClient {
    pub(super) env: Env,
    pub(super) store: Store,
    /// The Raft term in which this manager leads. Writes are refused in any other term.
    pub(super) term: u64,
    pub(super) acme: AcmeSpec,
    /// The file with the root certificate that the CA's API is verified against; `None` for the host's trust store.
    pub(super) root: Option<&'static str>,
    /// The recursive DNS resolvers to use; `None` for those of the host.
    pub(super) resolvers: Option<Vec<SocketAddr>>,
    /// Returns the cluster state revision up to which all responsive nodes have applied their assignments.
    pub(super) applied_revision: Arc<dyn Fn() -> Revision + Send + Sync>,
}

impl AcmeClient {
    /// Orders a certificate from the ACME CA, or resumes an unfinished order for it, and stores the outcome in the
    /// cluster state.
    pub(super) async fn order(
        &self,
        names: &[String],
        replaces: Option<SecretId>,
    ) -> Result<(), ProposeError> {
        let view = self.store.view();
        let existing = view.certificates().order(names).map(|order| order.secret);
        let order_secret = match existing.and_then(|id| view.secrets.get(&id).cloned()) {
            Some(order_secret) => self.resume(order_secret, names).await?,
            None => self.create_order_secret(names).await?,
        };
        if order_secret.spec.labels.contains_key(ACME_ERROR) {
            self.write(vec![self.relabelled(order_secret.id, [(ACME_ERROR, None)])?]).await?;
        }
        let (error, is_account_unknown, is_order_invalid) =
            match self.run_order(&order_secret, names, replaces).await {
                Ok(until) => {
                    let (names, until) = (names.join(", "), until.brief());
                    tracing::info!(names, until, "obtained a new certificate");
                    return Ok(());
                }
                Err(AcmeError::State(error)) => return Err(error),
                Err(AcmeError::Ca { message, is_account_unknown, is_order_invalid }) => {
                    (message, is_account_unknown, is_order_invalid)
                }
            };
        tracing::warn!(names = names.join(", "), error, "cannot obtain a certificate from the CA");
        let failures = AcmeOrderRecord::of(&order_secret).map_or(0, |order| order.failures) + 1;
        self.clean_up_records(order_secret.id).await;
        let mut changes = self.garbage(StoredAcmeRecordKind::Challenge);
        if is_account_unknown {
            changes.extend(self.garbage(StoredAcmeRecordKind::Account));
        }
        let error = error.chars().take(MAX_ERROR_CHARS).collect::<String>();
        let labels = [
            (ACME_FAILURES, Some(failures.to_string())),
            (ACME_ERROR, Some(error)),
            (ACME_CHALLENGE_SETTINGS, Some(self.acme.way())),
            (ACME_RECORDS, None),
        ];
        let labels = labels
            .into_iter()
            .chain((is_order_invalid || is_account_unknown).then_some((ACME_URL, None)));
        changes.push(self.relabelled(order_secret.id, labels)?);
        self.write(changes).await.map(|_| ())
    }

    /// Generates the key for a new order and stores it in a secret that tracks the order.
    async fn create_order_secret(&self, names: &[String]) -> Result<Arc<Secret>, ProposeError> {
        let unusable =
            |error: swarm_identity::IdentityError| ProposeError::Unavailable(error.to_string());
        let key = NodeKey::generate().map_err(unusable)?.pem();
        let labels = [
            (ACME, StoredAcmeRecordKind::Order.as_str().to_owned()),
            (ACME_NAMES, names.join(",")),
            (ACME_SERVER, self.acme.directory().to_owned()),
        ];
        let first = names.first().map_or("", String::as_str);
        let order_secret = Arc::new(self.new_secret("acme-order", first, labels, key));
        self.write(vec![put(&order_secret)]).await?;
        Ok(order_secret)
    }

    /// Adds the ACME order's URL to the secret that tracks the order, if a previous leader placed the order but failed
    /// before storing the URL.
    async fn resume(
        &self,
        order_secret: Arc<Secret>,
        names: &[String],
    ) -> Result<Arc<Secret>, ProposeError> {
        let is_known =
            [ACME_URL, ACME_ERROR].iter().any(|it| order_secret.spec.labels.contains_key(*it));
        let account = self.stored_account().filter(|_| !is_known);
        let credentials = account.and_then(|it| serde_json::from_slice(it.data.expose()).ok());
        let Some(credentials) = credentials else { return Ok(order_secret) };
        let Some(url) = acme_open_order(&self.env, self.root, credentials, names).await else {
            return Ok(order_secret);
        };
        self.write(vec![self.relabelled(order_secret.id, [(ACME_URL, Some(url))])?]).await?;
        Ok(self.store.view().secrets.get(&order_secret.id).cloned().unwrap_or(order_secret))
    }

    /// Runs the order with the CA and stores the certificate. Returns the certificate's expiry time.
    async fn run_order(
        &self,
        order_secret: &Secret,
        names: &[String],
        replaces: Option<SecretId>,
    ) -> Result<Timestamp, AcmeError> {
        let account = self.account().await?;
        let mut order = self.get_or_create_order(&account, order_secret, names, replaces).await?;
        if order.state().status == OrderStatus::Pending {
            let dns_error = self.solve_challenges(&mut order, order_secret.id).await?;
            match order.poll_ready(&ORDER_POLL_POLICY).await {
                Ok(OrderStatus::Invalid) => {
                    return Err(order_failure(&mut order, None, dns_error).await);
                }
                Err(instant_acme::Error::Api(problem)) => {
                    return Err(order_failure(&mut order, Some(problem), dns_error).await);
                }
                ended => ended?,
            };
        }
        self.clean_up_records(order_secret.id).await;
        match order.state().status {
            OrderStatus::Invalid => return Err(order_failure(&mut order, None, None).await),
            OrderStatus::Ready => {
                let request =
                    site_request(&order_secret.data, names).map_err(|error| error.to_string())?;
                if let Err(error) = order.finalize_csr(&request).await {
                    // The previous leader may have finalized the order in the meantime.
                    let now = order.refresh().await?.status;
                    if !matches!(now, OrderStatus::Processing | OrderStatus::Valid) {
                        return Err(error.into());
                    }
                }
            }
            OrderStatus::Pending | OrderStatus::Processing | OrderStatus::Valid => {}
        }
        let mut chain = order.poll_certificate(&ORDER_POLL_POLICY).await?.into_bytes();
        chain.push(b'\n');
        chain.extend_from_slice(order_secret.data.expose());
        let labels =
            [(CERTIFICATE, BY_ACME.to_owned()), (ACME_SERVER, self.acme.directory().to_owned())];
        let first = names.first().map_or("", String::as_str);
        let secret = self.new_secret("certificate", first, labels, Sensitive::new(&chain));
        let site = ProxyCertificateInfo::of(&secret);
        let site = site.ok_or_else(|| "the CA's response is not a valid certificate".to_owned())?;
        self.validate_certificate(&site, names)?;
        let mut changes = vec![put(&Arc::new(secret)), remove(order_secret.id)];
        changes.extend(self.garbage(StoredAcmeRecordKind::Challenge));
        self.write(changes).await?;
        Ok(site.until)
    }

    /// Checks that a new certificate covers all requested names and is not already due for renewal. Storing a certificate
    /// that fails this check would trigger another order at once.
    fn validate_certificate(
        &self,
        site: &ProxyCertificateInfo,
        names: &[String],
    ) -> Result<(), String> {
        if let Some(name) = names.iter().find(|name| !site.covers(name)) {
            return Err(format!("the certificate from the CA does not cover {name}"));
        }
        let now = self.env.clock.now();
        if now < site.last_third() {
            return Ok(());
        }
        let [from, until, now] = [site.from, site.until, now].map(Timestamp::brief);
        Err(format!(
            "the certificate from the CA is valid from {from} to {until}, but the leader's \
             clock shows {now}: check the clock"
        ))
    }

    /// Returns the ACME account, and registers one if there is none.
    pub(super) async fn account(&self) -> Result<Account, AcmeError> {
        let server = self.acme.directory();
        let contact = format!("mailto:{}", self.acme.email);
        let contact = if self.acme.email.is_empty() { vec![] } else { vec![contact.as_str()] };
        if let Some(existing) = self.stored_account() {
            let account = self.load_account(&existing).await?;
            let registered_email = existing.spec.labels.get(ACME_EMAIL).map_or("", String::as_str);
            if registered_email != self.acme.email {
                account.update_contacts(&contact).await?;
                let email = Some(self.acme.email.clone());
                self.write(vec![self.relabelled(existing.id, [(ACME_EMAIL, email)])?]).await?;
            }
            return Ok(account);
        }
        let new_request = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let key = self.external_key()?;
        let builder = acme_account(&self.env, self.root);
        let (account, credentials) =
            builder.create(&new_request, server.to_owned(), key.as_ref()).await?;
        let data = serde_json::to_vec(&credentials).map_err(|error| error.to_string())?;
        let labels = [
            (ACME, StoredAcmeRecordKind::Account.as_str().to_owned()),
            (ACME_SERVER, server.to_owned()),
            (ACME_EMAIL, self.acme.email.clone()),
            (ACME_KID, self.acme.eab_kid.clone()),
        ];
        let secret = self.new_secret("acme-account", "", labels, Sensitive::new(&data));
        let mut changes = self.garbage(StoredAcmeRecordKind::Account);
        changes.push(put(&Arc::new(secret)));
        self.write(changes).await?;
        Ok(account)
    }

    /// Returns the key for external account binding (EAB), if the settings specify one.
    fn external_key(&self) -> Result<Option<ExternalAccountKey>, AcmeError> {
        let AcmeSpec { eab_kid, eab_secret, .. } = &self.acme;
        if eab_kid.is_empty() {
            return Ok(None);
        }
        let view = self.store.view();
        let secret = view.secrets_named(eab_secret);
        let flag = "(swarm update --acme-eab-secret)";
        let secret = secret.ok_or_else(|| {
            format!(
                "there is no secret {eab_secret} with the key for ACME external account binding \
             {flag}"
            )
        })?;
        let key = parse_eab_key(secret.data.expose());
        let key = key.map_err(|reason| format!("secret {eab_secret}: {reason}"))?;
        Ok(Some(ExternalAccountKey::new(eab_kid.clone(), &key)))
    }

    fn stored_account(&self) -> Option<Arc<Secret>> {
        let view = self.store.view();
        let is_it = |secret: &&Arc<Secret>| {
            let label = |name: &str| secret.spec.labels.get(name).map(String::as_str);
            StoredAcmeRecordKind::of(secret) == Some(StoredAcmeRecordKind::Account)
                && label(ACME_SERVER) == Some(self.acme.directory())
                && label(ACME_KID).unwrap_or_default() == self.acme.eab_kid
        };
        view.secrets.values().find(is_it).cloned()
    }

    async fn load_account(&self, secret: &Secret) -> Result<Account, AcmeError> {
        let credentials: AccountCredentials =
            serde_json::from_slice(secret.data.expose()).map_err(|error| error.to_string())?;
        Ok(acme_account(&self.env, self.root).from_credentials(credentials).await?)
    }

    /// Returns the ACME order whose URL is stored in the secret, or places a new one.
    async fn get_or_create_order(
        &self,
        account: &Account,
        order_secret: &Secret,
        names: &[String],
        replaces: Option<SecretId>,
    ) -> Result<Order, AcmeError> {
        if let Some(url) = order_secret.spec.labels.get(ACME_URL) {
            match account.order(url.clone()).await {
                // The order no longer exists at the CA.
                Err(instant_acme::Error::Api(problem)) if !is_transient(&problem) => {
                    tracing::debug!(%problem, "the stored ACME order is gone; placing a new one")
                }
                found => return Ok(found?),
            }
        }
        let identifier = |name: &String| match name.parse() {
            Ok(address) => Identifier::Ip(address),
            Err(_) => Identifier::Dns(name.clone()),
        };
        let identifiers: Vec<_> = names.iter().map(identifier).collect();
        let new_request = NewOrder::new(&identifiers);
        let former = replaces.and_then(|id| self.store.view().secrets.get(&id).cloned());
        let order = match former.and_then(|it| acme_identifier(it.data.expose())) {
            // Renewals that name the certificate they replace are exempt from rate limits. Some CAs do not support that,
            // and none accepts a certificate that another account has ordered.
            Some(former) => {
                match account.new_order(&NewOrder::new(&identifiers).replaces(former)).await {
                    Ok(order) => order,
                    Err(_) => account.new_order(&new_request).await?,
                }
            }
            None => account.new_order(&new_request).await?,
        };
        let url = Some(order.url().to_owned());
        self.write(vec![self.relabelled(order_secret.id, [(ACME_URL, url)])?]).await?;
        Ok(order)
    }

    /// Fetches ACME renewal information (ARI) for each certificate that has it: the CA's suggested renewal time, and the
    /// interval until the next query.
    pub(super) async fn fetch_renewal_hints(
        &self,
        secrets: &[SecretId],
    ) -> BTreeMap<SecretId, (Timestamp, Duration)> {
        let mut hints = BTreeMap::new();
        let Some(existing) = self.stored_account().filter(|_| !secrets.is_empty()) else {
            return hints;
        };
        let Ok(account) = self.load_account(&existing).await else { return hints };
        let view = self.store.view();
        for (id, secret) in secrets.iter().filter_map(|id| Some((id, view.secrets.get(id)?))) {
            let Some(name) = acme_identifier(secret.data.expose()) else { continue };
            let (info, again) = match account.renewal_info(&name).await {
                Ok(response) => response,
                Err(instant_acme::Error::Api(_)) => continue,
                // The CA does not support renewal information, or is unreachable.
                Err(_) => break,
            };
            let window = info.suggested_window;
            let [start, end] = [window.start, window.end]
                .map(|at| Timestamp(u64::try_from(at.unix_timestamp_nanos()).unwrap_or_default()));
            // The certificate's id determines its time within the window, so every leader picks the same one.
            let part = u32::from(id.low_bytes()[0]);
            hints.insert(*id, (start.after(end.since(start) / 256 * part), again));
        }
        hints
    }

    /// Returns the cluster state changes that delete all secrets of one kind (such as the account) that the ACME client
    /// has stored for the configured CA.
    pub(super) fn garbage(&self, kind: StoredAcmeRecordKind) -> Vec<Change> {
        let view = self.store.view();
        let acme_secrets =
            view.secrets.values().filter(|secret| StoredAcmeRecordKind::of(secret) == Some(kind));
        let is_here = |secret: &&Arc<Secret>| {
            let server = secret.spec.labels.get(ACME_SERVER);
            server.is_none_or(|server| server == self.acme.directory())
        };
        acme_secrets.filter(is_here).map(|secret| remove(secret.id)).collect()
    }

    pub(super) fn new_secret<const N: usize>(
        &self,
        kind: &str,
        host: &str,
        labels: [(&str, String); N],
        data: Sensitive,
    ) -> Secret {
        let id = SecretId::from_bytes(self.env.entropy.id());
        let text = id.to_string();
        let max_host_chars = MAX_SECRET_NAME_CHARS - kind.len() - 10;
        let host: String =
            host.replace(':', "-").replace('*', "_").chars().take(max_host_chars).collect();
        let host = if host.is_empty() { host } else { format!("-{host}") };
        let name = format!("{kind}{host}-{}", &text[text.len() - 8..]);
        let labels = labels.map(|(key, value)| (key.to_owned(), value));
        let spec = SecretOrConfigSpec {
            name,
            labels: Labels::from(labels),
            ..SecretOrConfigSpec::default()
        };
        Secret {
            id,
            meta: Meta::default(),
            spec,
            data,
            set_value: None,
            is_unconfirmed: false,
            protected_for: [].into(),
        }
    }

    /// Returns a cluster state change that sets labels on the secret that tracks an ACME order. Labels without a value
    /// are removed.
    pub(super) fn relabelled<'a>(
        &self,
        order_secret: SecretId,
        labels: impl IntoIterator<Item = (&'a str, Option<String>)>,
    ) -> Result<Change, ProposeError> {
        let gone = || {
            ProposeError::Unavailable(
                "the secret that tracks the ACME order was removed".to_owned(),
            )
        };
        let mut secret =
            Secret::clone(self.store.view().secrets.get(&order_secret).ok_or_else(gone)?);
        for (key, value) in labels {
            match value {
                Some(value) => secret.spec.labels.insert(key.to_owned(), value),
                None => secret.spec.labels.remove(key),
            };
        }
        let expect = Precondition::At(secret.meta.revision);
        Ok(Change::Put { object: Object::Secret(Arc::new(secret)), expect })
    }

    /// Commits changes to the cluster state, provided that this manager is still the leader in the same Raft term.
    pub(super) async fn write(&self, changes: Vec<Change>) -> Result<Revision, ProposeError> {
        let led = ProposalOrigin { term: self.term, at: swarm_domain::Timestamp::default() };
        self.store.propose_in_term(led, changes, PROPOSE_TIMEOUT).await
    }
}

pub(super) fn put(secret: &Arc<Secret>) -> Change {
    Change::Put { object: Object::Secret(Arc::clone(secret)), expect: Precondition::Absent }
}

/// Returns a change that deletes a secret, whether or not it still exists.
pub(super) const fn remove(secret: SecretId) -> Change {
    Change::Delete { key: ObjectKey::Secret(secret), expect: Precondition::Any }
}
