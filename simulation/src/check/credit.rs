//! The credit pool never grants more than its capacity, and the credit in use is exactly what its holders hold.
//!
//! Not verified: that the memory in use is what was charged (P4 is measured on the real process).

use spandrel_actors::CreditAccount;

use super::{Violation, violation};

fn held(account: &CreditAccount) -> u64 {
    account.held_by_entries + account.held_by_counts + account.held_by_linker
}

/// Holds at any time.
pub(crate) fn credit_within_pool(account: &CreditAccount) -> Result<(), Violation> {
    if account.peak <= account.capacity && held(account) <= account.used {
        return Ok(());
    }
    Err(violation(
        "credit",
        format!("more was taken than there is: {account:?}"),
    ))
}

/// Whether three quarters of the pool are in use, or were at some time.
pub(crate) fn is_pressed(account: &CreditAccount) -> bool {
    account.peak.saturating_mul(4) >= account.capacity.saturating_mul(3)
}

/// Holds while no request and no query is in progress: entries and counts hold all credit in use, and the entries
/// no more than they need.
pub(crate) fn credit_is_held_by_entries(account: &CreditAccount) -> Result<(), Violation> {
    credit_within_pool(account)?;
    if account.used == held(account) && account.held_by_entries <= account.entry_bytes {
        return Ok(());
    }
    Err(violation(
        "credit",
        format!("credit did not come back: {account:?}"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaked_credit_is_detected() {
        let sound = CreditAccount {
            capacity: 100,
            peak: 90,
            used: 40,
            held_by_entries: 30,
            held_by_counts: 6,
            held_by_linker: 4,
            entry_bytes: 45,
        };
        assert_eq!(credit_is_held_by_entries(&sound), Ok(()));
        let leaked = CreditAccount { used: 41, ..sound };
        assert_eq!(credit_within_pool(&leaked), Ok(()));
        assert!(credit_is_held_by_entries(&leaked).is_err());
        let too_much = CreditAccount { peak: 101, ..sound };
        assert!(credit_within_pool(&too_much).is_err());
    }
}
