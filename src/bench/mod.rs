//! `raftyard bench`: connects, shows the progress, and prints the figures. [`client::bench`] sends the requests.

mod args;
mod regions;

use std::io::{self, Write};
use std::time::{Duration, Instant};

use client::admin::Borders;
use client::bench::{Bench, EtcdClient, Load, Phase, Tally, Target};
use client::database::{ConnectOptions, connect_with};
use client::{ClientConfig, RawClient};
use net::Security;
use proto::etcdserverpb::RangeRequest;
use serde_json::json;
use types::{ClusterKind, ErrorCode};

pub use self::args::BenchArgs;
use self::regions::{Layout, Regions};
use crate::commands::failure::Failure;
use crate::commands::greeting::quoted;
use crate::commands::process_args::environment;
use crate::commands::signals::Signals;
use crate::commands::tls::{Holder, TlsArgs};
use crate::ctl::args::{CtlCommand, DEFAULT_PD};
use crate::ctl::output::{Output, left, printable, right, table};
use crate::ctl::{self, CtlArgs, CtlError};
use crate::progress;

const FAILED: ErrorCode = ErrorCode("RY-CLI-030");
const INTERRUPTED: ErrorCode = ErrorCode("RY-CLI-031");
const STATUS_INTERRUPTED: u8 = 130;
const SHOW_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the loads, and deletes their keys.
///
/// # Errors
/// When a request fails, or a signal ends the run.
pub fn run(args: &BenchArgs) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(CtlError::from)?;
    runtime.block_on(run_async(args))
}

async fn run_async(args: &BenchArgs) -> Result<(), Failure> {
    let (target, regions) = if args.etcd.is_empty() {
        cluster(args).await.map(|(target, regions)| (target, Ok(regions)))?
    } else {
        let client = etcd(args).await?;
        let regions = behind_port(args, &client).await;
        (Target::Etcd(client), regions)
    };
    let own_regions = match (args.regions, &regions) {
        (None, _) => None,
        (Some(count), Ok(regions)) => Some((count, regions)),
        (Some(_), Err(cause)) => return Err(Failure::failed(format!("cannot make regions: {cause}"), FAILED)),
    };
    let id = args.clean.unwrap_or_else(runtime::entropy_seed);
    let prefix = format!("{}run-{id:016x}/", args.prefix);
    let bench = Bench::new(target, prefix, args.keys, args.value_size as usize);
    let has_keys = bench.has_keys().await.map_err(|cause| {
        let suspects = if args.etcd.is_empty() { "the address" } else { "the address, the TLS flags and --user" };
        let hint = format!("check {suspects}, and give a --prefix that you may read and write");
        Failure::failed(format!("cannot read below {}: {cause}; {hint}", bench.prefix), FAILED)
    })?;
    let merge = async |remedy: &str| {
        let Some((_, regions)) = own_regions else { return Ok(()) };
        say("merging the regions …");
        regions.merge(&bench).await.map_err(|cause| {
            say(&format!("Empty regions of the run remain. The cluster merges them later by itself; or {remedy}"));
            Failure::failed(format!("cannot merge the regions of the run: {cause}"), FAILED)
        })
    };
    if args.clean.is_some() {
        let remedy = "repeat this command";
        if !has_keys {
            say(&format!("there are no keys below {}", bench.prefix));
            return merge(remedy).await;
        }
        if bench.has_further_keys().await.map_err(|cause| Failure::failed(cause, FAILED))? {
            let text = format!("the run had more than {} keys: give its --keys, or a larger number", args.keys);
            return Err(Failure::failed(text, FAILED));
        }
        clean(&bench, args.keys, remedy).await?;
        return merge(remedy).await;
    }

    let signals = Signals::listen(&observe::discard_logger(), None).map_err(CtlError::from)?;
    let words = std::env::args_os().filter(|word| word != "--").map(|word| quoted(&word.to_string_lossy()));
    let remedy = format!("delete its keys with: {} --clean {id:016x}", Vec::from_iter(words).join(" "));
    let BenchArgs { clients, keys, value_size, .. } = args;
    let api = bench.target.name();
    say(&format!("{api}: {clients} clients, {keys} keys below {}, values of {value_size} bytes", bench.prefix));
    say(&format!("If this run is killed, {remedy}"));

    // No return between here and `clean`.
    let measured = async {
        if let Some((count, regions)) = own_regions {
            say("spreading the regions …");
            let spread = regions.spread(&bench, args.keys, count, || signals.received().is_some()).await;
            spread.map_err(|cause| Failure::failed(format!("cannot make regions: {cause}"), FAILED))?;
        }
        match follow("writing the keys", bench.fill(), Some(&signals)).await.first_error {
            Some(cause) => Err(Failure::failed(format!("cannot write the keys: {cause}"), FAILED)),
            None => measure(args, &bench, &regions, &signals).await,
        }
    };
    let measured = measured.await;
    let cleaned = match clean(&bench, bench.written(), &remedy).await {
        Ok(()) => merge(&remedy).await,
        failed => failed,
    };
    match (measured, cleaned) {
        (Err(first), Err(second)) => Err(first.and(second)),
        (Err(failure), Ok(())) => {
            say(&format!("A write without an answer can still take effect. If this run had one, {remedy}"));
            Err(failure)
        }
        (Ok(()), Ok(())) if signals.received().is_some() => {
            Err(Failure::with_status("the benchmark was interrupted", INTERRUPTED, STATUS_INTERRUPTED))
        }
        (Ok(()), cleaned) => cleaned,
    }
}

/// The cluster of `--pd`, with its kind and the flags of `ctl` that reach it.
async fn connect(args: &BenchArgs) -> Result<(Regions, ClusterKind, CtlArgs), CtlError> {
    let security = args.security.open()?;
    let plain = CtlArgs::new(String::new(), CtlCommand::Health);
    let mut tool = CtlArgs { pd: args.pd.clone(), security: args.security.clone(), timeout: args.timeout, ..plain };
    let admin = ctl::choose_cluster(&mut tool, &security).await?;
    let pd = ctl::data::connect(&tool, tool.timeout()).await?;
    let kind = admin.kind().await?;
    Ok((Regions { admin, pd, borders: Borders::of(kind), is_etcd: !args.etcd.is_empty() }, kind, tool))
}

async fn cluster(args: &BenchArgs) -> Result<(Target, Regions), CtlError> {
    let (regions, kind, tool) = connect(args).await?;
    let timeout = tool.timeout();
    let target = match kind {
        ClusterKind::Open => return Err(CtlError::Usage(ctl::kind::STILL_OPEN.to_owned())),
        ClusterKind::Raw => {
            // A repeated write would hide an attempt that can take effect after the keys are deleted.
            let config = ClientConfig {
                request_timeout: timeout,
                attempt_timeout: timeout,
                repeat_unknown_writes: false,
                batch_commands: true,
                ..ClientConfig::default()
            };
            Target::Raw(RawClient::new(regions.pd.clone(), config))
        }
        ClusterKind::Layer(_) => {
            let name = Some("raftyard-bench".to_owned());
            let options = ConnectOptions { security: args.security.open()?, timeout, name, ..Default::default() };
            Target::Txn(connect_with(&tool.pd, options).await?)
        }
    };
    Ok((target, regions))
}

/// etcd's protocol knows no regions, so `--pd` must name the cluster of the ports. The error says why it does not.
async fn behind_port(args: &BenchArgs, port: &EtcdClient) -> Result<Regions, String> {
    // The ports may be those of an etcd, and the default addresses those of any cluster.
    if args.regions.is_none() && args.pd == DEFAULT_PD {
        return Err("for etcd ports of Raftyard, give --pd too".to_owned());
    }
    let (regions, ..) = connect(args).await.map_err(|error| error.to_string())?;
    let request = RangeRequest { key: format!("{}run", args.prefix).into(), count_only: true, ..Default::default() };
    let header = port.range(request).await.map_err(|status| status.message().to_owned())?.header;
    if header.is_none_or(|header| header.cluster_id != regions.pd.cluster_id().0) {
        return Err("--etcd and --pd name different clusters".to_owned());
    }
    Ok(regions)
}

async fn etcd(args: &BenchArgs) -> Result<EtcdClient, Failure> {
    let variables = TlsArgs::of_variables(&Vec::from_iter(environment()));
    let security = match args.security.flags.paths(&variables, Holder::Client) {
        [Some(ca), None, None] => Security::anonymous(ca).map_err(|error| CtlError::Usage(error.to_string()))?,
        _ => args.security.open()?,
    };
    let password = args.user.as_ref().map(|_| ctl::ask_password(&["Password: "])).transpose()?;
    let connected = EtcdClient::connect(&args.etcd, Duration::from_secs(args.timeout), &security).await;
    let mut client = connected.map_err(|error| Failure::with_status(error, FAILED, ctl::error::STATUS_UNREACHABLE))?;
    if let Some((user, password)) = args.user.as_ref().zip(password) {
        let login = client.log_in(user, &password).await;
        login.map_err(|status| Failure::failed(format!("cannot log in as {user}: {}", status.message()), FAILED))?;
    }
    Ok(client)
}

async fn measure(
    args: &BenchArgs,
    bench: &Bench,
    regions: &Result<Regions, String>,
    signals: &Signals,
) -> Result<(), Failure> {
    let loads = if args.loads.is_empty() { Load::ALL.to_vec() } else { args.loads.clone() };
    let mut rows = Vec::new();
    for load in loads.into_iter().take_while(|_| signals.received().is_none()) {
        let phase = bench.load(load, args.clients, Duration::from_secs(args.seconds));
        rows.push((load.name, follow(load.name, phase, Some(signals)).await));
    }
    // After the loads, because they may split a region.
    let layout = match regions {
        Ok(regions) => regions.layout(bench, args.keys).await,
        Err(cause) => Err(cause.clone()),
    };
    show(args, bench, &rows, &layout)?;
    let errors: u64 = rows.iter().map(|(_, tally)| tally.errors).sum();
    match rows.iter().find_map(|(_, tally)| tally.first_error.as_ref()) {
        Some(cause) => Err(Failure::failed(format!("{errors} of the requests failed; the first: {cause}"), FAILED)),
        None => Ok(()),
    }
}

async fn clean(bench: &Bench, keys: u64, remedy: &str) -> Result<(), Failure> {
    let deleted = follow("deleting the keys", bench.clean(keys), None).await;
    let Some(cause) = deleted.first_error else {
        if let Target::Txn(db) = &*bench.target {
            db.client().map_err(CtlError::from)?.finish().await;
        }
        say("deleted the keys of the run");
        return Ok(());
    };
    // A user who may not write cannot delete either, and has left nothing.
    if bench.has_keys().await == Ok(false) {
        return Ok(());
    }
    say(&format!("Keys of the run may remain. When the cluster is available, {remedy}"));
    Err(Failure::failed(format!("cannot delete the keys below {}: {cause}", bench.prefix), FAILED))
}

/// Shows the progress of a phase until it ends. A signal stops it.
async fn follow(name: &str, mut phase: Phase, signals: Option<&Signals>) -> Tally {
    let began = Instant::now();
    let bar = progress::bar();
    if bar.is_none() {
        say(&format!("{name} …"));
    }
    loop {
        if let Ok(tally) = tokio::time::timeout(SHOW_INTERVAL, phase.end()).await {
            return tally;
        }
        let is_stopped = signals.and_then(Signals::received).is_some();
        if is_stopped {
            phase.stop();
        }
        if let Some(bar) = &bar {
            let now = phase.progress();
            let rate = now.requests as f64 / began.elapsed().as_secs_f64();
            let name = if is_stopped { "waiting for the last answers" } else { name };
            progress::show(bar, now.percent, 100, format!("{name}: {rate:.0} requests/s, {} errors", now.errors));
        }
    }
}

fn show(
    args: &BenchArgs,
    bench: &Bench,
    rows: &[(&str, Tally)],
    layout: &Result<Layout, String>,
) -> Result<(), CtlError> {
    let loads = Vec::from_iter(rows.iter().map(|(name, tally)| {
        json!({
            "load": name, "seconds": tally.elapsed.as_secs_f64(), "requests": tally.requests,
            "requests_per_second": tally.rate(), "p50_ms": tally.latency_ms(50), "p99_ms": tally.latency_ms(99),
            "max_ms": tally.latency_ms(100), "errors": tally.errors, "first_error": tally.first_error,
        })
    }));
    let answer = json!({
        "api": bench.target.name(), "prefix": &*bench.prefix, "clients": args.clients, "keys": args.keys,
        "value_bytes": args.value_size, "loads": loads,
        "regions": layout.as_ref().ok().map(|layout| layout.regions),
        "leading_stores": layout.as_ref().ok().map(|layout| layout.leaders),
    });
    let lay = match layout {
        Ok(Layout { regions: 1, .. }) => "The keys lay in 1 region.".to_owned(),
        Ok(Layout { regions, leaders: 1 }) => format!("The keys lay in {regions} regions, led by 1 store."),
        Ok(Layout { regions, leaders }) => format!("The keys lay in {regions} regions, led by {leaders} stores."),
        Err(cause) => format!("The regions of the keys are not known: {}", printable(cause)),
    };
    let cells = rows.iter().map(|(name, tally)| {
        let latency = |percent| tally.latency_ms(percent).map_or_else(|| "-".to_owned(), |ms| format!("{ms:.2} ms"));
        [
            left("load", name),
            right("requests", tally.requests),
            right("per second", format!("{:.0}", tally.rate())),
            right("p50", latency(50)),
            right("p99", latency(99)),
            right("max", latency(100)),
            right("errors", tally.errors),
        ]
    });
    let text = || format!("{}\n{lay}", table(cells, "no load has run"));
    Output { json: args.json, ..Output::default() }.show(&answer, text)
}

/// `eprintln!` would panic when the terminal is gone, and the keys would stay.
fn say(line: &str) {
    let _ = writeln!(io::stderr(), "{}", printable(line));
}
