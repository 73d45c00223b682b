//! The files of the Debian package that do not come from the program.

use std::fs;
use std::path::Path;
use std::process::Command;

use tools::{files, root};

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn the_package_has_its_licences_and_all_that_its_documents_name() {
    let package = tempfile::tempdir().unwrap();
    output(Command::new(root().join("etc/debian/stage")).arg(package.path()));
    check_licences(package.path());
    check_documents(package.path());
    check_needrestart(package.path());
}

fn check_licences(package: &Path) {
    let text = output(Command::new("gzip").arg("-dc").arg(package.join("usr/share/doc/raftyard/licences.txt.gz")));
    // RocksDB, LevelDB, Zstandard, LZ4, jemalloc, and crates under MIT and ISC.
    for holder in
        ["Facebook", "LevelDB Authors", "Meta Platforms", "Yann Collet", "Jason Evans", "Tokio", "Brian Smith"]
    {
        assert!(text.contains(holder), "no notice of {holder}");
    }
    assert!(!text.contains("\ntikv-client "), "a crate of the tests is not in the program");
}

fn check_documents(package: &Path) {
    let doc = package.join("usr/share/doc/raftyard");
    let mut named = Vec::new();
    let design =
        files(&root().join("docs/internals/design")).into_iter().map(|page| format!("internals/design/{page}"));
    let pages = [
        "install.md",
        "tour.md",
        "operations.md",
        "ctl.md",
        "alerts.md",
        "failures.md",
        "configuration.md",
        "http.md",
        "performance.md",
        "embedding.md",
        "raw.md",
        "embedded-clusters.md",
        "embedded-transactions.md",
        "embedded-layers.md",
        "leases.md",
        "testing-your-program.md",
        "reference/README.md",
        "internals/README.md",
        "internals/format.md",
    ];
    for page in pages.map(str::to_owned).into_iter().chain(design) {
        let page = doc.join(page);
        let text = fs::read_to_string(&page).unwrap();
        let links = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
        named.extend(
            links.filter(|link| link.ends_with(".md") && !link.contains(':')).map(|link| page.with_file_name(link)),
        );
        let paths = text.split('`').filter_map(|quoted| quoted.strip_prefix("/usr/share/"));
        named.extend(paths.map(|path| package.join("usr/share").join(path)));
    }
    for wanted in ["alerts.md", "alerts.yml", "grafana", "design/durability.md"] {
        assert!(named.iter().any(|path| path.ends_with(wanted)), "no document names {wanted}");
    }
    named.retain(|path| !path.exists());
    assert!(named.is_empty(), "the package lacks {named:?}");
}

/// needrestart evaluates the file as Perl, and restarts a unit unless a pattern with the value 0 matches its name.
fn check_needrestart(package: &Path) {
    if Command::new("perl").arg("-e1").status().is_err() {
        return println!("skipped: perl is not installed, and did not read the file for needrestart");
    }
    let script = r#"our %nrconf; defined(do shift) or die $@; my $rules = $nrconf{override_rc};
        for my $unit (@ARGV) { print "$unit " if grep { $unit =~ /$_/ && !$rules->{$_} } keys %$rules }"#;
    let mut perl = Command::new("perl");
    perl.args(["-e", script]).arg(package.join("etc/needrestart/conf.d/raftyard.conf"));
    let spared = output(perl.args(["raftyard@server.service", "raftyard@coordinator.service", "cron.service"]));
    assert_eq!(spared, "raftyard@server.service raftyard@coordinator.service ");
}
