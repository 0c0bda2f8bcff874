// In which encoding a Pool talks to a database that is not in UTF-8.
// Run by tests/integration/run.sh.
#include "pool_fixture.hpp"

class Latin1Database : public PoolTest {
protected:
    Latin1Database() { database.value("CREATE DATABASE " + name + " TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'"); }
    ~Latin1Database() override { database.value("DROP DATABASE " + name + " WITH (FORCE)"); }

    [[nodiscard]] std::string value_with(const std::string& parameters, const std::string& sql) const {
        Pool latin1(database.conninfo() + " dbname=" + name + " " + parameters, 1);
        return value_in(latin1, sql);
    }

    const std::string name = "latin1_" + database.name();
};

TEST_F(Latin1Database, GetsAndSendsUtf8) { EXPECT_EQ(value_with("", "SELECT length('Größe') || chr(223)"), "5ß"); }

TEST_F(Latin1Database, KeepsTheEncodingThatItsUserHasNamed) {
    EXPECT_EQ(value_with("client_encoding=LATIN1", "SELECT chr(223)"), "\xDF");
    EXPECT_EQ(value_with("options=-cclient_encoding=LATIN1", "SELECT chr(223)"), "\xDF");
    database.value("ALTER DATABASE " + name + " SET client_encoding = LATIN1");
    EXPECT_EQ(value_with("", "SELECT chr(223)"), "\xDF");
}
