//! The words of a plan, and what each one means.

use std::str::FromStr;

/// Defines an enum whose variants are words of a plan.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            pub fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(word: &str) -> Result<Self, String> {
                let known = || Vec::from_iter(Self::ALL.iter().map(|known| known.word())).join(", ");
                let found = Self::ALL.iter().find(|known| known.word() == word);
                found.copied().ok_or_else(|| format!("{word:?} is none of {}", known()))
            }
        }
    };
}

words! {
    /// What is special about the cluster or its operator.
    Feature {
        /// No two replicas of a region may share a zone.
        Isolation = "isolation",
        /// All schedulers are paused.
        Paused = "paused",
        /// One store may lead no region.
        Evicted = "evicted",
        /// The copy of one region takes longer than the timeout of an operator's step.
        SlowSnapshots = "slow-snapshots",
        /// The servers were started again without their labels, which the cluster remembers.
        DroppedLabels = "dropped-labels",
        /// The cluster has so few keys that no store has flushed them.
        Young = "young",
        /// The operator comes only when the coordinator has given the silent stores up.
        Late = "late",
        /// The operator takes any remedy that is possible, and not the first one.
        AnyRemedy = "any-remedy",
        /// A tenant fills its quota. It follows its error, and deletes its keys.
        TidyTenant = "tidy-tenant",
        /// The same, but the tenant has root run the command of the error.
        AskingTenant = "asking-tenant",
        /// The same, but the tenant does nothing, and the operator follows health.
        IdleTenant = "idle-tenant",
        /// The west becomes a standby of the east, and each site gets a replicator.
        Standby = "standby",
        /// Each site gets a second replicator.
        SpareReplicator = "spare-replicator",
        /// Each site that exists at this moment gets a log backup.
        LogBackup = "log-backup",
        /// Rights come on in the east. The west gets them too only if it is set up later.
        Rights = "rights",
    }
}

impl Feature {
    /// A plan has at most one of these.
    pub const TENANTS: [Self; 3] = [Self::TidyTenant, Self::AskingTenant, Self::IdleTenant];

    /// These are drawn only for plans of two sites.
    pub const OF_TWO_SITES: [Self; 4] = [Self::Standby, Self::SpareReplicator, Self::LogBackup, Self::Rights];
}

words! {
    /// What goes wrong at some machines of a site. It lasts until the operator ends it.
    Fault {
        /// The machine is gone for good, with its disk.
        Dead = "dead",
        /// Someone has stopped the service.
        Stopped = "stopped",
        /// The process stands still, with open sockets.
        Frozen = "frozen",
        /// All packets are lost between the victims and one other server, or all others.
        CutLink = "cut-link",
        /// The server comes back with an empty disk.
        EmptiedDisk = "emptied-disk",
        FlippedBit = "flipped-bit",
        /// Each read of one place in a table fails with EIO.
        BadSector = "bad-sector",
        /// A compaction reads one bit wrongly, a single time. All files stay whole.
        WrongRead = "wrong-read",
        /// Clients write until the cluster refuses their writes.
        FilledByClients = "filled-by-clients",
        /// Another program's file takes nearly all of the disk.
        FilledByFile = "filled-by-file",
        /// The server crashes, and comes back without the disk of its folder `log`.
        MissingLog = "missing-log",
        /// The server crashes, and comes back without its certificate. The cluster of such a plan has TLS.
        MissingCertificate = "missing-certificate",
    }
}

impl Fault {
    /// Whether the fault hits a table of the state engine.
    pub fn needs_table(self) -> bool {
        matches!(self, Self::FlippedBit | Self::BadSector | Self::WrongRead)
    }
}

words! {
    /// Whom a fault hits, by the role before the first fault.
    Victim {
        /// The server that leads the coordinator.
        Coordinator = "coordinator",
        /// Another server. If possible, it is one that the earlier fault has spared.
        Follower = "follower",
        /// The first server, which is the only one of its zone.
        Lone = "lone",
        /// The last server, and all others of its zone.
        Zone = "zone",
        /// The server whose address was typed in `standby create`.
        Typed = "typed",
        /// The coordinator's leader, and so many others that no quorum is left.
        Majority = "majority",
        All = "all",
    }
}

words! {
    /// A site. The east begins as the primary.
    Side {
        East = "east",
        West = "west",
    }
}

impl Side {
    pub fn other(self) -> Self {
        if self == Self::East { Self::West } else { Self::East }
    }
}

words! {
    /// What goes wrong with a whole site.
    SiteFault {
        /// All its machines are gone for good.
        Dead = "dead",
        /// The site seems dead. It returns when the other site has become whole without it.
        Dark = "dark",
        /// All packets are lost between the two sites.
        CutLink = "cut-link",
        /// Someone removes the standby's hold at this site.
        RemovedHold = "removed-hold",
    }
}

words! {
    /// What a service does. As a victim, it is the active replicator of the standby, or the log backup of the primary.
    Duty {
        Replicator = "replicator",
        Backup = "backup",
    }
}

words! {
    /// What goes wrong with a service.
    ServiceFault {
        Dead = "dead",
        Stopped = "stopped",
        Frozen = "frozen",
        /// Its host reaches its own site, but not the other one.
        LostRoute = "lost-route",
        /// It crashes, and comes back before its certificate does.
        MissingCertificate = "missing-certificate",
    }
}

words! {
    /// What a person does by the manual.
    Task {
        Switchover = "switchover",
        /// The command is killed when it announces one of its steps.
        KilledSwitchover = "killed-switchover",
    }
}
