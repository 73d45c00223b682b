//! An embedded member as the driver of a recovery.

use std::sync::{Arc, OnceLock};

use layer::Reply;
use node::StaticNode;
use proto::cluster::{Answer, Question, question};
use store::WeakStoreHandle;

use super::cluster::ClusterHandle;
use super::wire::MemberWire;
use crate::discovery::{Destination, Wire, answer_recovery};
use crate::recovery::{RecoveryEnv, Timing};

/// What [`recover`](crate::recovery::recover) needs at a member, with or without replicas. `seed` decides its random
/// numbers.
pub fn recovery_env(node: &StaticNode, cluster: &ClusterHandle, seed: u64) -> RecoveryEnv {
    let (store, (network, timers)) = (node.store(), node.links());
    let wire: Arc<dyn Wire> = match cluster.hosted() {
        Some(hosted) => Arc::new(hosted),
        None => {
            Arc::new(StaticWire(MemberWire { network, ident: store.ident(), store: OnceLock::from(store.downgrade()) }))
        }
    };
    let (executor, _no_tasks) = node::layers::executor(timers, seed);
    let seeds = vec![Destination::store(store.ident().store)];
    RecoveryEnv { executor, wire, seeds, directory: None, tell: Arc::new(|_| {}), timing: Timing::default() }
}

/// A member's wire, which also reaches the member itself.
struct StaticWire(MemberWire);

impl Wire for StaticWire {
    fn ask(&self, to: &Destination, question: Question) -> Reply<Answer> {
        match question.kind {
            Some(question::Kind::Recovery(request)) if to.store == Some(self.0.ident.store) => {
                answer_recovery(self.0.store.get().and_then(WeakStoreHandle::upgrade), request)
            }
            _ => self.0.ask(to, question),
        }
    }
}
