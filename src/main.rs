//! The `ketcd` program.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(not(unix))]
fn main() {
    compile_error!("ketcd needs Linux or macOS: on another system, build and run it in a container");
}

#[cfg(unix)]
fn main() -> std::process::ExitCode {
    ketcd::sys::host::use_own_resolver();
    ketcd::cli::main(ketcd::web::router)
}
