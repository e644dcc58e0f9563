//! The names under which an earlier release published associated items, for programs that still use them.

use crate::access::Permission;
use crate::secret::reference::SecretOrConfigReference;
use crate::service::TaskTemplate;
use crate::{Format, ServiceSpec};

impl Format {
    #[doc(hidden)]
    #[deprecated(note = "use `SLOT_COMMANDS`")]
    pub const PLACES: Self = Self::SLOT_COMMANDS;
    #[doc(hidden)]
    #[deprecated(note = "use `CERTIFICATE_RENEWALS`")]
    pub const RETURNS: Self = Self::CERTIFICATE_RENEWALS;
    #[doc(hidden)]
    #[deprecated(note = "use `NODE_ADDRESSES`")]
    pub const VISITORS: Self = Self::NODE_ADDRESSES;
    #[doc(hidden)]
    #[deprecated(note = "use `LISTENING_PORTS`")]
    pub const LISTENS: Self = Self::LISTENING_PORTS;
    #[doc(hidden)]
    #[deprecated(note = "use `AUXILIARY_CONTAINERS`")]
    pub const COMPANIONS: Self = Self::AUXILIARY_CONTAINERS;

    #[doc(hidden)]
    #[deprecated(note = "use `reported`")]
    #[must_use]
    pub const fn said(number: u32) -> Self {
        Self::reported(number)
    }
}

#[expect(non_upper_case_globals, reason = "they stand for variants")]
impl Permission {
    #[doc(hidden)]
    #[deprecated(note = "use `Anonymous`")]
    pub const Ask: Self = Self::Anonymous;
    #[doc(hidden)]
    #[deprecated(note = "use `Authenticated`")]
    pub const Know: Self = Self::Authenticated;
    #[doc(hidden)]
    #[deprecated(note = "use `Read`")]
    pub const See: Self = Self::Read;
    #[doc(hidden)]
    #[deprecated(note = "use `Operate`")]
    pub const Run: Self = Self::Operate;
}

#[doc(hidden)]
impl TaskTemplate {
    #[doc(hidden)]
    #[deprecated(note = "use `spelled_like`")]
    #[must_use]
    pub fn worded_as(self, other: &Self) -> Self {
        self.spelled_like(other)
    }
}

#[doc(hidden)]
impl ServiceSpec {
    #[doc(hidden)]
    #[deprecated(note = "use `secret_and_config_references`")]
    pub fn payload_references(&self) -> impl Iterator<Item = SecretOrConfigReference> {
        self.secret_and_config_references()
    }
}
