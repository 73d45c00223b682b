//! Describes the members of the coordinator (PD), for the answers to `GetMembers` and to etcd's `MemberList`.

use std::num::NonZeroU64;

pub use client::pd::NAME_PREFIX;
use proto::{etcdserverpb, pdpb};
use types::StoreId;

use super::relay::Relay;

/// What is wrong with the description of a member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// The name is empty. etcd's clients ignore members without a name.
    #[error("the coordinator's member has no name: give it one")]
    NoName,
    /// The URL has another form than clients can dial. They use it unchanged.
    #[error("client URL {url:?} of the coordinator must be http://host:port or https://host:port")]
    ClientUrl {
        /// The URL that was given.
        url: String,
    },
}

/// A member of the coordinator, as clients are told of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    id: NonZeroU64,
    name: String,
    client_url: String,
}

impl Member {
    /// Creates a member. Its id is not 0, which clients take for "no leader". Clients dial `client_url`, which has the
    /// form `http://host:port`.
    ///
    /// # Errors
    /// [`MemberError`].
    pub fn new(id: NonZeroU64, name: &str, client_url: &str) -> Result<Self, MemberError> {
        if name.is_empty() {
            return Err(MemberError::NoName);
        }
        let address = client_url.strip_prefix("http://").or_else(|| client_url.strip_prefix("https://"));
        let port = address.and_then(|address| address.rsplit_once(':'));
        let is_fine =
            port.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0));
        if !is_fine {
            return Err(MemberError::ClientUrl { url: client_url.to_owned() });
        }
        Ok(Self { id, name: name.to_owned(), client_url: client_url.to_owned() })
    }

    /// Returns the member's id.
    pub fn id(&self) -> u64 {
        self.id.get()
    }

    /// Returns the member as a message of PD's protocol.
    pub fn to_pd(&self) -> pdpb::Member {
        pdpb::Member {
            name: self.name.clone(),
            member_id: self.id(),
            peer_urls: vec![self.client_url.clone()],
            client_urls: vec![self.client_url.clone()],
            binary_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..pdpb::Member::default()
        }
    }

    pub(crate) fn to_etcd(&self) -> etcdserverpb::Member {
        etcdserverpb::Member {
            id: self.id(),
            name: self.name.clone(),
            peer_ur_ls: vec![self.client_url.clone()],
            client_ur_ls: vec![self.client_url.clone()],
            is_learner: false,
        }
    }
}

/// All members of the coordinator.
pub struct Members {
    /// The member that leads.
    pub leader: Member,
    pub(crate) followers: Vec<Member>,
    /// The URLs of the *seeds*, which are the addresses in `--join`.
    seeds: Vec<String>,
}

impl Members {
    pub(crate) fn alone(leader: Member) -> Self {
        Self { leader, followers: Vec::new(), seeds: Vec::new() }
    }

    /// Returns the members of a coordinator that runs inside the stores. They are the voters of the *system region*,
    /// which holds the coordinator's records. This store is named as their leader, so the caller must check that it
    /// leads.
    pub(crate) fn of_store(Relay { hosted, security, seeds, .. }: &Relay) -> Option<Self> {
        let url = |address: &str| format!("{}://{address}", if security.is_encrypted() { "https" } else { "http" });
        let member = |store: StoreId| {
            Member::new(NonZeroU64::new(store.0)?, &format!("{NAME_PREFIX}{store}"), &url(&hosted.address_of(store)?))
                .ok()
        };
        let own = hosted.ident()?.store;
        let membership = hosted.membership_list()?;
        let followers = membership.voters().filter(|voter| *voter != own).filter_map(member).collect();
        Some(Self { leader: member(own)?, followers, seeds: seeds.iter().map(|seed| url(seed)).collect() })
    }

    /// Returns all members, the leader first.
    pub fn all(&self) -> impl Iterator<Item = &Member> {
        std::iter::once(&self.leader).chain(&self.followers)
    }

    /// Returns the members as messages of PD's protocol, with the seeds as further URLs of the leader. Clients forget
    /// their configured addresses, and keep only these URLs. With the seeds they still find a cluster whose voters have
    /// all changed (C9).
    pub(crate) fn to_pd(&self) -> Vec<pdpb::Member> {
        let mut members: Vec<_> = self.all().map(Member::to_pd).collect();
        let others = self.seeds.iter().filter(|seed| self.all().all(|member| member.client_url != **seed));
        members[0].client_urls.extend(others.cloned());
        members
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_has_a_name_and_a_url_that_can_be_dialled() {
        let member = |name, url| Member::new(NonZeroU64::MIN, name, url).map(drop);
        for url in ["http://127.0.0.1:2379", "https://pd-1.example:2379", "http://[::1]:1"] {
            assert_eq!(member("pd", url), Ok(()));
        }
        for url in ["127.0.0.1:2379", "http://host", "http://:2379", "http://host:0", "http://host:port", ""] {
            assert_eq!(member("pd", url), Err(MemberError::ClientUrl { url: url.to_owned() }));
        }
        assert_eq!(member("", "http://127.0.0.1:2379"), Err(MemberError::NoName));
    }
}
