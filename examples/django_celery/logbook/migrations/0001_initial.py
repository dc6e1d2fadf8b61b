# mypy: allow-subclassing-any

from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    operations = [
        migrations.CreateModel(
            name="Entry",
            fields=[
                (
                    "id",
                    models.BigAutoField(
                        auto_created=True, primary_key=True, serialize=False, verbose_name="ID"
                    ),
                ),
                ("flight", models.CharField(max_length=40, unique=True)),
                ("aircraft", models.CharField(db_index=True, max_length=6)),
                ("total_miles", models.PositiveIntegerField()),
            ],
        ),
    ]
