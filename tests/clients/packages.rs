//! Installs the examples in other languages with their real client packages, in folders that are kept between runs.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// The folder of `examples/javascript`, or `None` without Node.js and npm.
pub(crate) static JAVASCRIPT: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    npm_install(
        "javascript",
        &["package.json", "atomic.mjs", "publish.mjs", "upload.mjs"],
    )
});

/// The folder of the TypeScript importer, or `None` without Node.js and npm.
pub(crate) static TYPESCRIPT_IMPORTER: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| npm_install("importers/typescript", &["package.json", "importer.ts"]));

/// The interpreter and the folder of `examples/python`, or `None` without Python 3.13.
pub(crate) static PYTHON_EXAMPLES: LazyLock<Option<(String, PathBuf)>> =
    LazyLock::new(|| pip_install("python", &["requirements.txt", "atomic.py", "publish.py"]));

/// The command of its fast publisher.
pub(crate) static PYTHON: LazyLock<Option<String>> = LazyLock::new(|| {
    let (python, folder) = PYTHON_EXAMPLES.as_ref()?;
    Some(format!("'{python}' '{}/publish.py'", folder.display()))
});

/// The interpreter and the folder of the Python importer, or `None` without Python 3.13.
pub(crate) static PYTHON_IMPORTER: LazyLock<Option<(String, PathBuf)>> =
    LazyLock::new(|| pip_install("importers/python", &["requirements.txt", "importer.py"]));

/// The command of `examples/go`, or `None` without Go.
pub(crate) static GO: LazyLock<Option<String>> = LazyLock::new(|| {
    output(Command::new("go").arg("version"))?;
    let binary = copy("go", &[]).join("publish");
    Some(build_go(&example("go").join("main.go"), &binary))
});

/// Builds one file with the modules of `examples/go`, and returns its command.
pub(crate) fn build_go(source: &Path, binary: &Path) -> String {
    let mut build = Command::new("go");
    build.args(["build", "-buildvcs=false", "-o"]);
    install(build.arg(binary).arg(source), &example("go"));
    format!("'{}'", binary.display())
}

fn npm_install(name: &str, files: &[&str]) -> Option<PathBuf> {
    output(Command::new("npm").arg("--version"))?;
    let folder = copy(name, files);
    let options = [
        "--no-package-lock",
        "--prefer-offline",
        "--no-audit",
        "--no-fund",
    ];
    install(Command::new("npm").arg("install").args(options), &folder);
    Some(folder)
}

fn pip_install(name: &str, files: &[&str]) -> Option<(String, PathBuf)> {
    // The variable selects the version if pyenv provides it.
    let mut python = Command::new("python3.13");
    python.env("PYENV_VERSION", "3.13");
    let python = output(python.args(["-c", "import sys; print(sys.executable)"]))?;
    // A script's own folder is on the module path.
    let folder = copy(name, files);
    let options =
        "-m pip install --disable-pip-version-check --upgrade --target . -r requirements.txt";
    install(Command::new(&python).args(options.split(' ')), &folder);
    Some((python, folder))
}

/// The command that runs a script of `examples/javascript`.
pub(crate) fn node(script: &str) -> Option<String> {
    Some(format!(
        "node '{}/{script}'",
        JAVASCRIPT.as_ref()?.display()
    ))
}

fn example(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("examples")
        .join(name)
}

fn copy(name: &str, files: &[&str]) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join("examples")
        .join(name);
    std::fs::create_dir_all(&folder).expect("the target folder is writable");
    for file in files {
        std::fs::copy(example(name).join(file), folder.join(file)).expect("the example exists");
    }
    folder
}

fn output(command: &mut Command) -> Option<String> {
    let done = command.output().ok().filter(|done| done.status.success())?;
    Some(String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

fn install(command: &mut Command, folder: &Path) {
    let done = command
        .current_dir(folder)
        .output()
        .expect("the tool starts");
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{command:?}: {errors}");
}
