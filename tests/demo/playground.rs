//! `make playground`: starts the demo's components for interactive use with a browser. Runs until
//! Ctrl-C.

use std::process::ExitCode;

use harness::demo::interactive::run_interactive;
use harness::demo::{DemoEnv, print_line, run};
use harness::system::test_dirs::TestDirs;

static DIRS: TestDirs = TestDirs::new("playground");

fn main() -> ExitCode {
    run(|| {
        print_line(
            "Gatepass playground. Everything runs locally under target/e2e/playground until you \
             press Ctrl-C.",
        )?;
        let dir = DIRS.dir("world");
        let demo_env = DemoEnv::start(&dir, "playground")?;
        let setup_command = demo_env.issuer.setup_command();
        let admin_kubeconfig = demo_env.cluster.admin_kubeconfig();
        run_interactive(
            &dir.join("you"),
            &demo_env.idp,
            &setup_command,
            &[],
            &admin_kubeconfig,
        )?;
        drop(demo_env);
        print_line("Nothing is left running.")?;
        Ok(())
    })
}
