//! The demands of rules and isolation on the stores of a region (B8).

use types::{KeyRange, StoreId};

use crate::plan::candidates::{Context, Unfit};
use crate::plan::score::{is_isolated, isolation};
use crate::policy::{Rule, RuleError};
use crate::table::{RegionReport, StoreState};

impl<'a> Context<'a> {
    /// A region's rule. A region across a rule's border has none until it is split.
    pub(crate) fn rule(&self, region: &RegionReport) -> Option<&'a Rule> {
        self.policy.rules.of(&region.descriptor.range).filter(|_| !region.is_system())
    }

    /// Tells the stores whose labels let them lead a region. A rule without borders binds the system region too (B13).
    pub(crate) fn fits_leader(&self, region: &RegionReport) -> impl Fn(&StoreState) -> bool + use<'a> {
        let is_system = region.is_system();
        let rule = if is_system { self.policy.rules.of(&KeyRange::all()) } else { self.rule(region) };
        move |store| {
            rule.is_none_or(|rule| if is_system { rule.fits_coordinator(store) } else { rule.fits_leader(store) })
        }
    }

    /// How many voters a region with these keys should have.
    pub(crate) fn replicas(&self, range: &KeyRange) -> usize {
        if range.is_system() {
            return self.system_voters();
        }
        self.policy.rules.of(range).map_or(self.config.max_replicas, |rule| rule.replicas)
    }

    /// The stores of a region's members, but for one.
    pub(crate) fn other_stores(&self, region: &RegionReport, except: StoreId) -> Vec<&'a StoreState> {
        region.stores().filter(|store| *store != except).filter_map(|store| self.cluster.store(store)).collect()
    }

    /// Whether a replica can move without harm to its rule and its isolation. The replicas on `others` stay.
    pub(crate) fn check_no_worse(
        &self,
        rule: Option<&Rule>,
        others: &[&StoreState],
        from: &StoreState,
        to: &StoreState,
    ) -> Result<(), Unfit> {
        check_labels(rule, to)?;
        let loses_leader = |rule: &Rule| {
            rule.fits_leader(from) && !rule.fits_leader(to) && !others.iter().any(|other| rule.fits_leader(other))
        };
        if rule.is_some_and(loses_leader) {
            return Err(Unfit::Rule);
        }
        let labels = &self.config.location_labels;
        let others = || others.iter().copied();
        let is_apart = is_isolated(labels, &self.config.isolation_level, to, others())
            && isolation(labels, to, others()) >= isolation(labels, from, others());
        if is_apart { Ok(()) } else { Err(Unfit::Isolation) }
    }

    /// Whether the stores that stay in the cluster can keep a rule. A store that is down counts, because it may return.
    pub(crate) fn check_rule(&self, rule: &Rule) -> Result<(), RuleError> {
        let refuse = |reason: String| Err(RuleError::Unsatisfiable { id: rule.id.clone(), reason });
        // A constraint with a misspelt key would exclude nothing, and no other check would notice that.
        let labels = || self.cluster.stores().flat_map(|store| store.labels.keys());
        for key in rule.constraints.iter().chain(&rule.leader_constraints).map(|constraint| &constraint.key) {
            let alike = labels().find(|label| label.eq_ignore_ascii_case(key));
            if let Some(alike) = alike.filter(|_| labels().all(|label| label != key)) {
                return refuse(format!("no store has the label {key:?}: write it as the stores do, {alike:?}"));
            }
        }
        let fit: Vec<&StoreState> =
            self.cluster.stores().filter(|store| !store.is_leaving && rule.admits(store)).collect();
        let replicas = rule.replicas;
        let level = &self.config.isolation_level;
        if fit.len() < replicas {
            return refuse(format!(
                "it wants {replicas} replicas, and only {} stores pass its constraints: add stores, or change the rule",
                fit.len()
            ));
        }
        // A store that can lead is chosen first, because it must be one of the isolated stores.
        let Some(leader) = fit.iter().find(|store| rule.fits_leader(store)) else {
            return refuse(
                "no store passes both its constraints and its leader constraints: change the rule".to_owned(),
            );
        };
        let mut apart = vec![*leader];
        for store in fit.iter().filter(|store| store.id != leader.id) {
            if apart.len() < replicas && is_isolated(&self.config.location_labels, level, store, apart.iter().copied())
            {
                apart.push(store);
            }
        }
        if apart.len() < replicas {
            return refuse(format!(
                "it wants {replicas} replicas, and its stores have only {} different values of {level:?}: add stores, or see \
                 replication.isolation-level",
                apart.len()
            ));
        }
        Ok(())
    }
}

/// Whether a store's labels let it take a new replica of a region under this rule.
pub(crate) fn check_labels(rule: Option<&Rule>, store: &StoreState) -> Result<(), Unfit> {
    match rule {
        Some(rule) if !rule.fits(store) => Err(Unfit::Rule),
        Some(rule) if !rule.admits(store) => Err(Unfit::Exclusive),
        None if store.is_exclusive() => Err(Unfit::Exclusive),
        _ => Ok(()),
    }
}
