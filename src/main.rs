//! The `ketcd` program.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    ketcd::sys::host::use_own_resolver();
    ketcd::cli::main(ketcd::web::router)
}
