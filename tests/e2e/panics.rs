//! A panic fails the test, however the harness has started the program.

use std::process::Command;

use harness::client::machine::Machine;
use harness::system::panics::CheckedOutput as _;
use harness::system::process::{ManagedProcess, StopSignal, until};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;

static DIRS: TestDirs = TestDirs::new("panics");

/// With these arguments, the test binary is a program that panics and still exits with 0.
const ARGUMENTS: [&str; 3] = ["--nocapture", "--exact", "panics::program_survives_a_panic"];

fn test_binary() -> String {
    let path = std::env::current_exe().expect("the test binary has a path");
    path.display().to_string()
}

fn panicking_program() -> Command {
    let mut command = Command::new(test_binary());
    command.args(ARGUMENTS);
    command
}

#[test]
#[should_panic(expected = "on purpose")]
fn program_survives_a_panic() {
    panic!("on purpose");
}

#[test]
#[should_panic(expected = "on purpose")]
fn panic_of_a_command_fails_the_test() {
    panicking_program().checked_output();
}

#[test]
#[should_panic(expected = "on purpose")]
fn panic_on_a_machine_fails_the_test() {
    let machine = Machine::without_idp(&DIRS.dir("machine"), None, None);

    machine.start(&test_binary(), &ARGUMENTS).finish(&machine);
}

#[test]
#[should_panic(expected = "on purpose")]
fn panic_in_a_terminal_fails_the_test() {
    Terminal::start(&panicking_program()).finish();
}

#[test]
#[should_panic(expected = "on purpose")]
fn panic_in_the_log_of_a_server_fails_the_test() {
    let log = DIRS.dir("server").join("server.log");
    let program = panicking_program();

    let mut server = ManagedProcess::spawn("the server", &program, &log, None, StopSignal::Term);
    until("the server exits", || server.exit_status());
}
