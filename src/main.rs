//! The `ketcd` program.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(not(target_os = "linux"))]
fn main() {
    compile_error!("ketcd needs Linux: on another system, build and run it in a container");
}

#[cfg(target_os = "linux")]
fn main() -> std::process::ExitCode {
    ketcd::cli::main(ketcd::web::router)
}
