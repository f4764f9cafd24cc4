//! Reads the pages of the manual, and follows their commands as a reader does.
//!
//! In a block with the language `sh`, each command must succeed. In a block with the language `console`, each
//! command must also print the lines below it, apart from what [`matches()`] allows. `KETCD_BLESS=1` writes
//! the present outputs into the pages, and `KETCD_PAGE=NAME` chooses a page. What the test must know stands
//! after the language of a block, where readers do not see it:
//!
//! | word | meaning |
//! |---|---|
//! | `server` | The command runs on in another terminal. The next block waits until it serves. |
//! | `stopped` | The text before the block tells the reader to stop the brokers. |
//! | `fails` | The commands end with an error. |
//! | `eventually` | The text tells the reader to wait, so the test repeats each command until its output is right. |
//! | `varies` | All numbers in the output may differ, such as the ids of the brokers that lead. |
//! | `machines` | The page needs three machines, which `tests/integration/docs/machines/start.sh` provides. |
//! | `kubernetes` | The commands need Kubernetes, so only `make kubernetes` can run them. |
//! | `container`, `installs` | The commands need Docker or install a program, and are not run. |
//! | the name of a file | The reader saves the block in this file. |
//!
//! A block in an HTML comment only causes the situation that the page is about, such as a lost etcd. It never
//! does what the reader has to do.

mod output;
mod page;
mod reader;

pub use output::matches;
pub use page::{Block, BlockAction, Example, Mark, Page, pages};
pub use reader::{Reader, copy_of_repository};
